using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>
/// Reads a table's snapshot across broken connections. A node deletes the snapshot when its connection breaks, but its next snapshot has
/// most of the same files, so reading continues there. Not thread-safe.
/// </summary>
/// <param name="snapshot">The snapshot to read. This object disposes it.</param>
/// <param name="reopen">Takes another snapshot of the table. Returns null if the table was deleted.</param>
internal sealed class ResumableSnapshotReader(IBackupSnapshot snapshot, Func<Task<IBackupSnapshot?>> reopen) : IAsyncDisposable
{
    private const uint MinPartBytes = 16 << 10;
    private const uint MaxPartBytes = 1 << 20;

    // Counted per part, so only failures without progress add up.
    private const int MaxReopensPerPart = 4;

    private IBackupSnapshot? _snapshot = snapshot;

    // Shrinks at each failure and grows slowly, so that a part can arrive between two resets of a thin link.
    private uint _adaptivePartBytes = MaxPartBytes;

    public TableFiles Files { get; } = snapshot.Files;

    /// <summary>Reads the requested bytes, or only the first of them.</summary>
    /// <exception cref="SourceUnavailableException">Reading makes no progress, or the node no longer has the file.</exception>
    public async Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken)
    {
        for (int reopens = 0; ; reopens++)
        {
            int fileIndex = _snapshot?.Files.Files.IndexOf(Files.Files[(int)part.File]) ?? -1;
            if (fileIndex < 0)
                throw new SourceUnavailableException("the connection to the node broke, and the table's files have changed since");
            try
            {
                ReadOnlyMemory<byte> bytes = await _snapshot!.ReadAsync(
                    new FilePart(part) { File = (uint)fileIndex, Count = Math.Min(part.Count, _adaptivePartBytes) }, cancellationToken);
                _adaptivePartBytes = Math.Min(_adaptivePartBytes + (_adaptivePartBytes / 16), MaxPartBytes);
                return bytes;
            }
            catch (SourceUnavailableException) when (reopens < MaxReopensPerPart)
            {
                _adaptivePartBytes = Math.Max(_adaptivePartBytes / 4, MinPartBytes);
                await DisposeAsync();
                _snapshot = await reopen();
            }
        }
    }

    public ValueTask DisposeAsync() => Interlocked.Exchange(ref _snapshot, null)?.DisposeAsync() ?? ValueTask.CompletedTask;
}
