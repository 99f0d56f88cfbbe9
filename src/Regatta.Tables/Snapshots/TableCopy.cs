namespace Regatta.Tables.Snapshots;

/// <summary>
/// A point-in-time copy of a table's files, such as for a backup. It stays readable and unchanged until it is disposed. Thread-safe.
/// </summary>
internal sealed class TableCopy : ITableFiles
{
    private readonly SnapshotCalls _calls;
    private readonly IDisposable _kept;

    private TableCopy(SnapshotCalls calls, SnapshotManifest manifest, IDisposable kept) =>
        (_calls, Manifest, _kept) = (calls, manifest, kept);

    public SnapshotManifest Manifest { get; }

    /// <summary>Opens a copy of the table at <c>leastRevision</c> or later, and waits until it is ready.</summary>
    /// <exception cref="IOException">The node has reached its limit on open copies, or its disk failed.</exception>
    internal static async Task<ITableFiles> OpenAsync(
        SnapshotCalls calls, Func<Guid, IDisposable> keep, long leastRevision, CancellationToken cancellationToken)
    {
        while (true)
        {
            try
            {
                SnapshotOpenReply reply = await calls.OpenAsync(new SnapshotOpenRequest(LeastIndex: 0, leastRevision), cancellationToken)
                    .ConfigureAwait(false);
                return reply.Manifest is { } manifest
                    ? new TableCopy(calls, manifest, keep(manifest.Id))
                    : throw new SnapshotUnavailableException(SnapshotRefusal.Busy,
                        "the node is already sending the maximum number of copies and snapshots; try again later, or ask another node");
            }
            catch (TimeoutException)
            {
                // Copying a large table can take longer than the timeout. The copy continues in the background, and the retry waits for it.
            }
        }
    }

    public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken)
    {
        await foreach (ReadOnlyMemory<byte>? part in _calls.ReadAsync(
            Manifest.Id, [new SnapshotChunk(file, offset, count)], cancellationToken).ConfigureAwait(false))
        {
            if (part is { } bytes)
                return bytes;
        }

        throw new SnapshotUnavailableException(SnapshotRefusal.Gone, "the node has already deleted the snapshot; start again");
    }

    public async ValueTask DisposeAsync()
    {
        _kept.Dispose();
        await _calls.CloseAsync(Manifest.Id, CancellationToken.None).ConfigureAwait(false);
    }
}
