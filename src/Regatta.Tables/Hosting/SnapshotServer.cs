using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;
using Regatta.Transport;

namespace Regatta.Tables.Hosting;

/// <summary>Serves snapshots of this node's tables to other nodes, other sites and backups. Thread-safe.</summary>
internal sealed class SnapshotServer : IAsyncDisposable
{
    private readonly GroupSet _groups;
    private readonly GroupContext _context;
    private readonly CompactedSnapshots _compacted;
    private long _lastReader = SnapshotSource.FirstBackupReader;

    /// <param name="bytesPerSecond">The rate limit for sending snapshots, or 0 for no limit.</param>
    public SnapshotServer(GroupContext context, GroupSet groups, CompactedSnapshots compacted, long bytesPerSecond)
    {
        (_groups, _context, _compacted) = (groups, context, compacted);
        SnapshotSourceOptions options = new() { BytesPerSecond = bytesPerSecond, MinFreeBytes = context.Disk.LowWaterBytes };
        Source = new SnapshotSource(context.ScratchPath, Origin, options, context.Time, context.Loggers.CreateLogger<SnapshotSource>());
    }

    public SnapshotSource Source { get; }

    /// <inheritdoc cref="IGroupHost.ServeFilesAsync"/>
    public async ValueTask<ReadOnlyMemory<byte>> ServeFilesAsync(
        Guid asker, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        // Give the remote reader a negative id, so that it cannot collide with the node ids of this site.
        long reader = BitConverter.ToInt64(asker.ToByteArray()) | long.MinValue;
        ReadOnlyMemory<byte> reply = await ServeAsync(reader, groupId, call, request, cancellationToken).ConfigureAwait(false);
        return (PeerMethod)call == PeerMethod.SnapshotRead && SnapshotReadReply.IsGone(reply.Span)
            ? await PeerSnapshots.ReadAsync(_context.Members.Others, groupId, request, _context.Time, cancellationToken)
                .ConfigureAwait(false)
            : reply;
    }

    /// <inheritdoc cref="IGroupHost.CopyAsync"/>
    public Task<ITableFiles> CopyAsync(long groupId, long leastRevision, CancellationToken cancellationToken)
    {
        long reader = Interlocked.Increment(ref _lastReader);
        RemoteSitePeer here = new((call, request, token) => ServeAsync(reader, groupId, call, request, token).AsTask());
        SnapshotCalls calls = new(here, groupId, new SnapshotFetchOptions { IsPaced = false }, _context.Time);
        return TableCopy.OpenAsync(calls, Source.Keep, leastRevision, cancellationToken);
    }

    public ValueTask DisposeAsync() => Source.DisposeAsync();

    private async ValueTask<ReadOnlyMemory<byte>> ServeAsync(
        long reader, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        PeerMethod method = (PeerMethod)call;
        if (method is not (PeerMethod.SnapshotOpen or PeerMethod.SnapshotRead or PeerMethod.SnapshotClose))
            throw new InvalidDataException($"Call {call} is not a call for files.");
        _ = _groups.RunningSlot(groupId);
        return await Source.HandleAsync(reader, groupId, method, request, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Finds the data from which to create a snapshot. Returns null if it is not available on this node.</summary>
    /// <param name="staged">
    /// 0 to serve the live table, or the hash of a downloaded snapshot that awaits installation. See
    /// <see cref="SnapshotOpenRequest.Staged"/>.
    /// </param>
    private SnapshotOrigin? Origin(long groupId, UInt128 staged)
    {
        if (!_groups.TryGetSlot(groupId, out GroupSlot? slot) || slot is not { Group: { } group, State: { } state })
            return null;
        if (staged == 0)
            return new SnapshotOrigin(state.Checkpoint, () => state.Store.Applied, () => group.Term);
        if (staged == SnapshotOpenRequest.Compacted)
            return Origin(groupId, 0) is { } whole ? _compacted.Of(state, whole) : null;
        if (state.PathOfStaged(staged) is not { } directory)
            return null;
        AppliedState applied = TableStore.ReadFlushed(directory);
        return new SnapshotOrigin(target => DurableFile.LinkFiles(directory, target), () => applied, () => applied.Term);
    }
}
