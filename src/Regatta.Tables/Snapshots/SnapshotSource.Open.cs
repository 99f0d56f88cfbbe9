using Regatta.Core;

namespace Regatta.Tables.Snapshots;

internal sealed partial class SnapshotSource
{
    private async Task<byte[]> OpenAsync(long node, long group, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        byte[]? reply = await (node < 0
            ? OpenQueuedAsync(node, group, request, cancellationToken)
            : TryOpenAsync(node, group, request, ticket: null, cancellationToken)).ConfigureAwait(false);
        return reply ?? new SnapshotOpenReply(SnapshotOpenStatus.Busy, null).Encode();
    }

    /// <summary>
    /// Opens a snapshot for another site, in first-come, first-served order. If hundreds of sites simply retried at random, some would
    /// starve.
    /// </summary>
    private async Task<byte[]?> OpenQueuedAsync(long node, long group, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        using TimeLimit timeout = new(options.QueueTimeout, time, cancellationToken, _stopping.Token);
        SnapshotQueue.QueueTicket ticket = _queue.Enter(group);
        try
        {
            while (!timeout.Token.IsCancellationRequested)
            {
                Task queueChanged = _queue.Changed;
                if (await TryOpenAsync(node, group, request, ticket, cancellationToken).ConfigureAwait(false) is { } reply)
                    return reply;
                await queueChanged.WaitAsync(timeout.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }

            return null;
        }
        finally
        {
            _queue.RemoveWaiter(ticket);
        }
    }

    /// <returns>The encoded reply, or null if the limit on open snapshots is reached.</returns>
    private async Task<byte[]?> TryOpenAsync(
        long node, long group, SnapshotOpenRequest request, SnapshotQueue.QueueTicket? ticket, CancellationToken cancellationToken)
    {
        SnapshotCallbacks callbacks = findCallbacks(group, request.StagedHash)
            ?? throw new InvalidOperationException(request.StagedHash == 0
                ? $"Group {group} is not on this node."
                : $"Group {group} has no staged snapshot {request.StagedHash:x} on this node.");
        if (!request.IsMetBy(callbacks.GetApplied())
            || (callbacks.HasSpaceForAsync is { } fits && !await fits(request.MaxBytes, cancellationToken).ConfigureAwait(false)))
            return new SnapshotOpenReply(SnapshotOpenStatus.Behind, null).Encode();
        SnapshotClientKind kind =
            node switch
            {
                < 0 => SnapshotClientKind.OtherSite,
                < FirstBackupClientId => SnapshotClientKind.SameSiteNode,
                _ =>
                SnapshotClientKind.Backup
            };
        while (true)
        {
            ServedSnapshot? snapshot;
            bool isNew = false;
            List<ServedSnapshot> unused = [];
            lock (_gate)
            {
                if (_stopping.IsCancellationRequested)
                    throw new TableClosedException("The node is stopping.");
                int aheadCount = ticket is null ? 0 : _queue.CountAhead(ticket);
                snapshot = FindReusable(group, request, isFull: !HasCapacity(kind, group, aheadCount));
                // Release this table's other snapshots for the requesting node. It is asking for a new one, so it no longer reads them.
                Release(node, group, request.StagedHash, snapshot, unused);
                if (snapshot is null && HasCapacity(kind, group, aheadCount))
                {
                    snapshot = StartCreating(group, request.StagedHash, callbacks, kind);
                    isNew = true;
                }

                if (snapshot is not null)
                {
                    snapshot.ClientIds.Add(node);
                    snapshot.LastUsedAt = time.GetTimestamp();
                    if (ticket is not null)
                        _queue.MarkServed(ticket);
                }
            }

            await RemoveAsync(unused).ConfigureAwait(false);
            if (snapshot is null)
                return null;
            // If this request times out, the snapshot is still created, and the caller's next request reuses it.
            SnapshotManifest manifest = await snapshot.CreationTask.WaitAsync(cancellationToken).ConfigureAwait(false);
            if (request.IsMetBy(manifest.Applied))
                return new SnapshotOpenReply(
                    SnapshotOpenStatus.Ready, manifest with { LeaderTerm = Math.Max(manifest.LeaderTerm, callbacks.GetTerm()) }).Encode();
            if (isNew)
                throw new InvalidOperationException(
                    $"Group {group}: the checkpoint holds {manifest.Applied}, which is older than the state that it was taken from.");
        }
    }

    /// <summary>
    /// Finds a snapshot to reuse: one that meets the request or is still being created. A snapshot older than MaxReuseAge is reused only if
    /// the limit on open snapshots is reached.
    /// </summary>
    private ServedSnapshot? FindReusable(long group, SnapshotOpenRequest request, bool isFull) =>
        _openSnapshots.Values.Where(snapshot => snapshot.Group == group && snapshot.StagedHash == request.StagedHash)
            .FirstOrDefault(snapshot => CanReuse(snapshot, request, isFull));

    private bool CanReuse(ServedSnapshot snapshot, SnapshotOpenRequest request, bool isFull)
    {
        if (snapshot.Manifest is not { } manifest)
            return true;
        if (!request.IsMetBy(manifest.Applied))
            return false;
        return isFull || time.GetElapsedTime(snapshot.ReadyAt) < options.MaxReuseAge;
    }

    /// <param name="aheadCount">The number of tables that are waiting ahead of this one.</param>
    private bool HasCapacity(SnapshotClientKind kind, long group, int aheadCount)
    {
        int max = kind == SnapshotClientKind.Backup ? options.MaxOpenForBackups : options.MaxOpenSnapshots;
        return _openSnapshots.Values.Count(snapshot => snapshot.ClientKind == kind && !IsSlowDownload(snapshot)) + aheadCount < max
            && _openSnapshots.Values.Count(snapshot => snapshot.ClientKind == kind && snapshot.Group == group) < max;
    }

    private bool IsSlowDownload(ServedSnapshot snapshot) => snapshot is { ClientKind: SnapshotClientKind.OtherSite, Manifest: not null }
        && time.GetElapsedTime(snapshot.ReadyAt) >= options.SlowDownloadThreshold;

    private void Release(long node, long group, UInt128 stagedHash, ServedSnapshot? except, List<ServedSnapshot> unused)
    {
        foreach (ServedSnapshot snapshot in
            _openSnapshots.Values.Where(open => open.Group == group && open.StagedHash == stagedHash && open != except)
            .ToList())
            Release(node, snapshot, unused);
    }

    private ServedSnapshot StartCreating(long group, UInt128 stagedHash, SnapshotCallbacks callbacks, SnapshotClientKind kind)
    {
        Guid id = Guid.NewGuid();
        ServedSnapshot snapshot = new(id, group, stagedHash, Path.Combine(scratchPath, $"snapshot-{id:N}")) { ClientKind = kind };
        _openSnapshots.Add(id, snapshot);
        CancellationToken stopping = _stopping.Token;
        snapshot.CreationTask = Task.Run(() => Create(snapshot, callbacks, stopping), CancellationToken.None);
        return snapshot;
    }

    private SnapshotManifest Create(ServedSnapshot snapshot, SnapshotCallbacks callbacks, CancellationToken stopping)
    {
        try
        {
            SnapshotManifest manifest = snapshot.Create(callbacks, stopping);
            lock (_gate)
            {
                snapshot.Manifest = manifest;
                snapshot.ReadyAt = snapshot.LastUsedAt = time.GetTimestamp();
            }

            LogMade(snapshot.Group, manifest.Id, manifest.Applied.Index, manifest.Files.Count, manifest.Bytes);
            return manifest;
        }
        catch
        {
            lock (_gate)
                _openSnapshots.Remove(snapshot.Id);
            Delete(snapshot);
            throw;
        }
    }
}
