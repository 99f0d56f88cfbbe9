namespace Regatta.Client;

/// <summary>
/// A simple API for one table: string keys, and values as text, JSON or bytes. Applications can fake it in their tests. Thread-safe.
/// </summary>
/// <remarks>
/// All calls throw <see cref="RegattaException"/>, or <see cref="OperationCanceledException"/> when the caller cancels. A write is never
/// repeated if it may have been done.
/// </remarks>
public interface IKeyValueTable
{
    string Name { get; }

    /// <returns>Null: the key does not exist.</returns>
    Task<TableEntry?> GetAsync(string key, CancellationToken token = default);

    /// <summary>All keys with this prefix, in key order, at one revision.</summary>
    IAsyncEnumerable<TableEntry> ListAsync(string prefix, CancellationToken token = default);

    /// <returns>The table's revision with the value.</returns>
    Task<long> PutAsync(string key, ReadOnlyMemory<byte> value, CancellationToken token = default);

    /// <summary>Writes only if nobody else has changed the key since it was read.</summary>
    /// <param name="before">What was read; null: the key did not exist.</param>
    /// <returns>False: somebody has, and nothing was written.</returns>
    Task<bool> TryPutAsync(string key, ReadOnlyMemory<byte> value, TableEntry? before, CancellationToken token = default);

    /// <returns>False: the key did not exist.</returns>
    Task<bool> DeleteAsync(string key, CancellationToken token = default);

    /// <summary>Every change from now on, or from a revision on, once and in order, also if a node fails. Endless.</summary>
    /// <param name="prefix">Of the keys.</param>
    /// <param name="from">The first revision; 0: the next one.</param>
    IAsyncEnumerable<TableChange> WatchAsync(string prefix, long from = 0, CancellationToken token = default);
}
