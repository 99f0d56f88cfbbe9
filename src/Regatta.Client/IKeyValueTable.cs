namespace Regatta.Client;

/// <summary>
/// The everyday API of one table: string keys, and values as bytes. <see cref="KeyValueTableExtensions"/> adds text and JSON values.
/// Applications can fake it in their tests. Thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// A failed call throws <see cref="RegattaException"/>, and a cancelled call throws <see cref="OperationCanceledException"/>. A write is
/// never retried if it might already have been applied.
/// </para>
/// <para>
/// Keys are stored as UTF-8. If another program has written a key that is not UTF-8, each invalid byte appears as an unpaired surrogate,
/// from U+DC80 to U+DCFF. That string names the same key when you pass it back.
/// </para>
/// </remarks>
public interface IKeyValueTable
{
    string Name { get; }

    /// <returns>The key and its value, or null if the key does not exist.</returns>
    Task<TableEntry?> GetAsync(string key, CancellationToken token = default);

    /// <summary>Reads all keys with the given prefix into memory, at one revision.</summary>
    /// <param name="prefix">Empty for all keys.</param>
    Task<TableListing> ListAsync(string prefix, CancellationToken token = default);

    /// <param name="ttl">
    /// If set, the key is deleted after this time, unless it is overwritten first. At least two seconds. Rounded up to whole seconds.
    /// </param>
    /// <returns>The revision at which the value was written.</returns>
    Task<long> PutAsync(string key, ReadOnlyMemory<byte> value, TimeSpan? ttl = null, CancellationToken token = default);

    /// <summary>Writes only if nobody has changed the key since it was read.</summary>
    /// <param name="before">The key's entry that was read earlier, or null if the key did not exist.</param>
    Task<WriteResult> TryPutAsync(string key, ReadOnlyMemory<byte> value, TableEntry? before, CancellationToken token = default);

    /// <returns>A result that has not succeeded if the key did not exist.</returns>
    Task<WriteResult> DeleteAsync(string key, CancellationToken token = default);

    /// <summary>Deletes a key only if nobody has changed it since it was read.</summary>
    /// <param name="before">The key's entry that was read earlier.</param>
    Task<WriteResult> TryDeleteAsync(TableEntry before, CancellationToken token = default);

    /// <summary>Makes all of the transaction's writes at one revision if all its conditions hold. Otherwise writes nothing.</summary>
    Task<WriteResult> TryCommitAsync(TableTransaction transaction, CancellationToken token = default);

    /// <summary>
    /// Streams the changes of each revision together, exactly once and in order, even if a node fails. Runs until cancelled.
    /// </summary>
    /// <remarks>
    /// It throws if the next revision has been compacted, or after a history break. To keep a copy of the keys, use
    /// <c>TableCache</c>, which recovers from both.
    /// </remarks>
    /// <param name="prefix">Empty for all keys.</param>
    /// <param name="after">The position of a listing or an earlier change set. If null, only new changes are delivered.</param>
    IAsyncEnumerable<ChangeSet> WatchAsync(string prefix, TablePosition? after = null, CancellationToken token = default);
}
