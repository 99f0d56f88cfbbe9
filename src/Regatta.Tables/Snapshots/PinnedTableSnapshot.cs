namespace Regatta.Tables.Snapshots;

/// <summary>
/// A point-in-time copy of a table's files, such as for a backup. It stays readable and unchanged until it is disposed. Thread-safe.
/// </summary>
internal sealed class PinnedTableSnapshot(SnapshotRpcClient client, SnapshotManifest manifest, IDisposable pin) : ISnapshotFileSet
{
    public SnapshotManifest Manifest => manifest;

    /// <exception cref="IOException">The node has reached its limit on open copies, or its disk failed.</exception>
    internal static async Task<ISnapshotFileSet> OpenAsync(
        SnapshotRpcClient client, Func<Guid, IDisposable> pinSnapshot, long minRevision, CancellationToken cancellationToken)
    {
        while (true)
        {
            try
            {
                SnapshotOpenReply reply = await client.OpenAsync(new SnapshotOpenRequest(MinIndex: 0, minRevision), cancellationToken)
                    .ConfigureAwait(false);
                if (reply.Manifest is not { } manifest)
                {
                    throw new SnapshotUnavailableException(SnapshotRefusal.Busy,
                        "the node is already sending the maximum number of copies and snapshots; try again later, or ask another node");
                }

                return new PinnedTableSnapshot(client, manifest, pinSnapshot(manifest.Id));
            }
            catch (TimeoutException)
            {
                // Copying a large table can take longer than the timeout. The copy continues in the background, and the retry waits for it.
            }
        }
    }

    public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken)
    {
        await foreach (ReadOnlyMemory<byte>? chunk in client.ReadAsync(
            Manifest.Id, [new SnapshotChunk(file, offset, count)], cancellationToken).ConfigureAwait(false))
        {
            if (chunk is { } bytes)
                return bytes;
        }

        throw new SnapshotUnavailableException(SnapshotRefusal.Gone, "the node has already deleted the snapshot; start again");
    }

    public async ValueTask DisposeAsync()
    {
        pin.Dispose();
        await client.CloseAsync(Manifest.Id, CancellationToken.None).ConfigureAwait(false);
    }
}
