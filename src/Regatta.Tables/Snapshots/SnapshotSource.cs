using Microsoft.Extensions.Logging;
using Regatta.Storage.Files;
using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Serves snapshots of this node's tables to other nodes. A snapshot is a RocksDB checkpoint in the scratch directory. It uses hard links,
/// so it takes no extra space until compaction replaces the original files. Thread-safe.
/// </summary>
/// <param name="scratchPath">
/// A directory that is emptied at every start. Must be on the same file system as the tables, so that checkpoints can use hard links.
/// </param>
/// <param name="findCallbacks">
/// Given a group id and a hash, returns the callbacks that create the snapshot, or null if this node lacks the data. Hash 0 selects the
/// table's current state; any other selects a staged snapshot.
/// </param>
internal sealed partial class SnapshotSource(
    string scratchPath, Func<long, UInt128, SnapshotCallbacks?> findCallbacks, SnapshotSourceOptions options, TimeProvider time,
    ILogger<SnapshotSource> logger) : IAsyncDisposable
{
    /// <summary>
    /// The first of the ids that backups use in place of a node id when they read a snapshot. Lower positive ids identify nodes of this
    /// site, and negative ids identify other sites.
    /// </summary>
    public const long FirstBackupClientId = 1L << 32;

    private readonly Lock _gate = new();
    private readonly Dictionary<Guid, ServedSnapshot> _openSnapshots = [];
    private readonly SnapshotQueue _queue = new(time);
    private readonly ByteRateLimiter _rateLimiter = new(options.BytesPerSecond, SnapshotReadRequest.MaxReadBytes, time);
    private readonly CancellationTokenSource _stopping = new();

    /// <summary>Includes the snapshots that are still being created.</summary>
    public int OpenCount
    {
        get
        {
            lock (_gate)
                return _openSnapshots.Count;
        }
    }

    /// <summary>
    /// Answers <see cref="PeerMethod.SnapshotOpen"/>, <see cref="PeerMethod.SnapshotRead"/> and <see cref="PeerMethod.SnapshotClose"/>.
    /// </summary>
    /// <exception cref="InvalidDataException">The request is malformed, or asks for something that the snapshot does not have.</exception>
    /// <exception cref="InvalidOperationException">The group is not on this node.</exception>
    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) => method switch
        {
            PeerMethod.SnapshotOpen =>
                await OpenAsync(fromNode, group, SnapshotOpenRequest.Decode(request.Span), cancellationToken).ConfigureAwait(false),
            PeerMethod.SnapshotRead =>
                await ReadAsync(group, SnapshotReadRequest.Decode(request.Span), cancellationToken).ConfigureAwait(false),
            PeerMethod.SnapshotClose => await CloseAsync(fromNode, group, SnapshotCloseRequest.Decode(request.Span)).ConfigureAwait(false),
            _ => throw new InvalidOperationException($"Method {method} is not a call for snapshots."),
        };

    /// <summary>
    /// Deletes snapshots that were not read for <see cref="SnapshotSourceOptions.IdleTimeout"/>, and slow ones if the disk is low. Begins
    /// the turns that are due. Call periodically.
    /// </summary>
    public Task DeleteIdleSnapshotsAsync()
    {
        bool hasSlow;
        lock (_gate)
            hasSlow = _openSnapshots.Values.Any(IsSlowDownload);
        if (hasSlow)
            _queue.NotifyChanged();
        bool shouldDropSlow = hasSlow && FreeSpace.BytesAvailable(scratchPath) < options.MinFreeBytes;
        List<ServedSnapshot> idle;
        lock (_gate)
        {
            idle = [.. _openSnapshots.Values.Where(snapshot => ShouldDelete(snapshot, shouldDropSlow))];
            foreach (ServedSnapshot snapshot in idle)
                _openSnapshots.Remove(snapshot.Id);
        }

        return RemoveAsync(idle);
    }

    private bool ShouldDelete(ServedSnapshot snapshot, bool shouldDropSlow)
    {
        bool isInUse = snapshot.Manifest is null || snapshot.ActiveReadCount != 0;
        if (isInUse)
            return false;

        bool isIdle = time.GetElapsedTime(snapshot.LastUsedAt) >= options.IdleTimeout;
        return isIdle || (shouldDropSlow && IsSlowDownload(snapshot));
    }

    /// <summary>Downloads in progress must start over.</summary>
    public async Task DeleteAllAsync(long[] groups, CancellationToken cancellationToken)
    {
        List<ServedSnapshot> snapshots;
        lock (_gate)
            snapshots = [.. _openSnapshots.Values.Where(snapshot => groups.Contains(snapshot.Group))];
        foreach (ServedSnapshot snapshot in snapshots)
        {
            await Task.WhenAny(snapshot.CreationTask).WaitAsync(cancellationToken).ConfigureAwait(false);
            // Delete the files before forgetting the snapshot, so that the next call retries a failed deletion.
            await Task.Run(snapshot.Delete, cancellationToken).ConfigureAwait(false);
            lock (_gate)
                _openSnapshots.Remove(snapshot.Id);
            _queue.NotifyChanged();
        }
    }

    /// <summary>Prevents a snapshot from expiring as idle until the returned object is disposed.</summary>
    public IDisposable Pin(Guid id)
    {
        lock (_gate)
        {
            if (!_openSnapshots.TryGetValue(id, out ServedSnapshot? snapshot))
                throw new SnapshotUnavailableException(SnapshotRefusal.Gone, "the node has already deleted the snapshot; start again");
            snapshot.ActiveReadCount++;
            return new SnapshotPin(this, snapshot);
        }
    }

    public async ValueTask DisposeAsync()
    {
        List<ServedSnapshot> snapshots;
        lock (_gate)
        {
            _stopping.Cancel();
            snapshots = [.. _openSnapshots.Values];
            _openSnapshots.Clear();
        }

        await Task.WhenAll(snapshots.Select(Task (snapshot) => snapshot.CreationTask))
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await RemoveAsync(snapshots).ConfigureAwait(false);
    }

    private async Task<byte[]> ReadAsync(long group, SnapshotReadRequest request, CancellationToken cancellationToken)
    {
        ServedSnapshot? snapshot;
        lock (_gate)
        {
            if (!_openSnapshots.TryGetValue(request.SnapshotId, out snapshot) || snapshot.Group != group || snapshot.Manifest is null)
                return SnapshotReadReply.Gone;
            snapshot.Validate(request);
            snapshot.ActiveReadCount++;
        }

        try
        {
            await _rateLimiter.AcquireAsync(request.Count, cancellationToken).ConfigureAwait(false);
            return await snapshot.ReadAsync(request, cancellationToken).ConfigureAwait(false) ?? SnapshotReadReply.Gone;
        }
        finally
        {
            EndRead(snapshot);
        }
    }

    private async Task<byte[]> CloseAsync(long node, long group, SnapshotCloseRequest request)
    {
        List<ServedSnapshot> unused = [];
        lock (_gate)
        {
            if (_openSnapshots.TryGetValue(request.SnapshotId, out ServedSnapshot? snapshot) && snapshot.Group == group)
                Release(node, snapshot, unused);
        }

        await RemoveAsync(unused).ConfigureAwait(false);
        return SnapshotCloseRequest.Reply;
    }

    private void EndRead(ServedSnapshot snapshot)
    {
        lock (_gate)
        {
            snapshot.ActiveReadCount--;
            snapshot.LastUsedAt = time.GetTimestamp();
        }
    }

    private void Release(long node, ServedSnapshot snapshot, List<ServedSnapshot> unused)
    {
        if (!snapshot.ClientIds.Remove(node) || snapshot.ClientIds.Count > 0 || snapshot.Manifest is null)
            return;
        _openSnapshots.Remove(snapshot.Id);
        unused.Add(snapshot);
    }

    /// <summary>Deletes snapshots on the thread pool, because removing the last hard link to a large file is slow.</summary>
    private Task RemoveAsync(List<ServedSnapshot> snapshots) =>
        snapshots.Count == 0 ? Task.CompletedTask : Task.Run(() => snapshots.ForEach(Delete));

    private void Delete(ServedSnapshot snapshot)
    {
        _queue.NotifyChanged();
        try
        {
            snapshot.Delete();
            LogRemoved(snapshot.Group, snapshot.Id);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            LogNotRemoved(snapshot.Group, snapshot.Id, e);
        }
    }

    private sealed class SnapshotPin(SnapshotSource source, ServedSnapshot snapshot) : IDisposable
    {
        private ServedSnapshot? _snapshot = snapshot;

        public void Dispose()
        {
            if (Interlocked.Exchange(ref _snapshot, null) is { } pinned)
                source.EndRead(pinned);
        }
    }

    [LoggerMessage(Level = LogLevel.Information,
        Message = "Group {Group}: snapshot {Snapshot} at index {Index} created: {Files} files, {Bytes} bytes")]
    private partial void LogMade(long group, Guid snapshot, long index, int files, long bytes);

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group}: snapshot {Snapshot} deleted")]
    private partial void LogRemoved(long group, Guid snapshot);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Group {Group}: snapshot {Snapshot} could not be deleted. It uses disk space until the next start")]
    private partial void LogNotRemoved(long group, Guid snapshot, Exception cause);
}
