namespace Regatta.Client;

/// <summary>
/// A simple API for one table: string keys, and values as text, JSON or bytes. Applications can fake it in their tests. Thread-safe.
/// </summary>
/// <remarks>
/// A failed call throws <see cref="RegattaException"/>, and a cancelled call throws <see cref="OperationCanceledException"/>. A write is
/// never retried if it might already have been applied.
/// </remarks>
public interface IKeyValueTable
{
    string Name { get; }

    /// <returns>The key and its value, or null if the key does not exist.</returns>
    Task<TableEntry?> GetAsync(string key, CancellationToken token = default);

    /// <summary>Lists all keys with the given prefix and their values, in key order. All of them are read at the same revision.</summary>
    IAsyncEnumerable<TableEntry> ListAsync(string prefix, CancellationToken token = default);

    /// <returns>The revision at which the value was written.</returns>
    Task<long> PutAsync(string key, ReadOnlyMemory<byte> value, CancellationToken token = default);

    /// <summary>Writes only if nobody else has changed the key since it was read.</summary>
    /// <param name="before">The entry that was read earlier, or null if the key did not exist.</param>
    /// <returns>False if the key has changed, in which case nothing was written.</returns>
    Task<bool> TryPutAsync(string key, ReadOnlyMemory<byte> value, TableEntry? before, CancellationToken token = default);

    /// <returns>False if the key did not exist.</returns>
    Task<bool> DeleteAsync(string key, CancellationToken token = default);

    /// <summary>Streams every change exactly once and in order, even if a node fails. Runs until cancelled.</summary>
    /// <param name="prefix">The prefix of the keys to watch.</param>
    /// <param name="from">The first revision to deliver, or 0 for new changes only.</param>
    IAsyncEnumerable<TableChange> WatchAsync(string prefix, long from = 0, CancellationToken token = default);
}
