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
    private readonly CompactedSnapshotFactory _compactedSnapshots;
    private long _lastBackupClientId = SnapshotSource.FirstBackupClientId;

    /// <param name="bytesPerSecond">The rate limit for sending snapshots, or 0 for no limit.</param>
    public SnapshotServer(GroupContext context, GroupSet groups, CompactedSnapshotFactory compacted, long bytesPerSecond)
    {
        (_groups, _context, _compactedSnapshots) = (groups, context, compacted);
        SnapshotSourceOptions options = new() { BytesPerSecond = bytesPerSecond, MinFreeBytes = context.Disk.LowWaterBytes };
        Source = new SnapshotSource(
            context.ScratchPath, FindSnapshotSource, options, context.Time, context.Loggers.CreateLogger<SnapshotSource>());
    }

    public SnapshotSource Source { get; }

    /// <inheritdoc cref="IGroupHost.ServeSnapshotAsync"/>
    public async ValueTask<ReadOnlyMemory<byte>> ServeSnapshotAsync(
        Guid clientId, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        // Give the remote reader a negative id, so that it cannot collide with the node ids of this site.
        long readerId = BitConverter.ToInt64(clientId.ToByteArray()) | long.MinValue;
        ReadOnlyMemory<byte> reply = await ServeAsync(readerId, groupId, call, request, cancellationToken).ConfigureAwait(false);
        if ((PeerMethod)call == PeerMethod.SnapshotRead && SnapshotReadReply.IsGone(reply.Span))
        {
            return await PeerSnapshotReader.ReadAsync(_context.Members.Peers, groupId, request, _context.Time, cancellationToken)
                .ConfigureAwait(false);
        }

        return reply;
    }

    /// <inheritdoc cref="IGroupHost.CheckpointTableAsync"/>
    public Task<ISnapshotFileSet> CheckpointTableAsync(long groupId, long minRevision, CancellationToken cancellationToken)
    {
        long readerId = Interlocked.Increment(ref _lastBackupClientId);
        RemoteSitePeer localPeer = new((call, request, token) => ServeAsync(readerId, groupId, call, request, token).AsTask());
        SnapshotRpcClient client = new(localPeer, groupId, new SnapshotFetchOptions { UsesTransferWindow = false }, _context.Time);
        return PinnedTableSnapshot.OpenAsync(client, Source.Pin, minRevision, cancellationToken);
    }

    public ValueTask DisposeAsync() => Source.DisposeAsync();

    private async ValueTask<ReadOnlyMemory<byte>> ServeAsync(
        long readerId, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        PeerMethod method = (PeerMethod)call;
        if (method is not (PeerMethod.SnapshotOpen or PeerMethod.SnapshotRead or PeerMethod.SnapshotClose))
            throw new InvalidDataException($"Call {call} is not a call for files.");
        _ = _groups.GetRunningSlot(groupId);
        return await Source.HandleAsync(readerId, groupId, method, request, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Finds the data from which to create a snapshot. Returns null if it is not available on this node.</summary>
    /// <param name="stagedHash">
    /// 0 to serve the live table, or the hash of a downloaded snapshot that awaits installation. See
    /// <see cref="SnapshotOpenRequest.StagedHash"/>.
    /// </param>
    private SnapshotCallbacks? FindSnapshotSource(long groupId, UInt128 stagedHash)
    {
        if (!_groups.TryGetSlot(groupId, out GroupSlot? slot) || slot is not { Group: { } group, Storage: { } storage })
            return null;
        SnapshotCallbacks full = new(storage.Checkpoint, () => storage.Store.Applied, () => group.Term);
        if (stagedHash == 0)
            return full;
        if (stagedHash == SnapshotOpenRequest.CompactedSentinelHash)
            return _compactedSnapshots.CreateCallbacks(storage, full);
        if (stagedHash == SnapshotOpenRequest.ContentSentinelHash)
            return _compactedSnapshots.CreateContentCallbacks(storage, full);
        if (storage.FindStagedPath(stagedHash) is not { } directory)
            return null;
        AppliedState applied = TableStore.ReadFlushed(directory);
        return new SnapshotCallbacks(target => DurableFile.LinkFiles(directory, target), () => applied, () => applied.Term);
    }
}
