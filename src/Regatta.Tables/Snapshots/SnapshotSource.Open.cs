using Regatta.Core;

namespace Regatta.Tables.Snapshots;

// Selects or creates the snapshot for a request.
internal sealed partial class SnapshotSource
{
    private async Task<byte[]> OpenAsync(long node, long group, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        byte[]? reply = await (node < 0
            ? OpenInTurnAsync(node, group, request, cancellationToken)
            : TryOpenAsync(node, group, request, place: null, cancellationToken)).ConfigureAwait(false);
        return reply ?? new SnapshotOpenReply(SnapshotOpenStatus.Busy, null).Encode();
    }

    /// <summary>
    /// Opens a snapshot for another site, in first-come, first-served order. If hundreds of sites simply retried at random, some would
    /// starve.
    /// </summary>
    private async Task<byte[]?> OpenInTurnAsync(long node, long group, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(options.QueueTimeout, time, cancellationToken, _stopping.Token);
        SnapshotQueue.Place place = _queue.Enter(group);
        try
        {
            while (!limit.Token.IsCancellationRequested)
            {
                Task moved = _queue.Moved;
                if (await TryOpenAsync(node, group, request, place, cancellationToken).ConfigureAwait(false) is { } reply)
                    return reply;
                await moved.WaitAsync(limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }

            return null;
        }
        finally
        {
            _queue.Leave(place);
        }
    }

    /// <returns>The encoded reply, or null if the limit on open snapshots is reached.</returns>
    private async Task<byte[]?> TryOpenAsync(
        long node, long group, SnapshotOpenRequest request, SnapshotQueue.Place? place, CancellationToken cancellationToken)
    {
        SnapshotOrigin origin = find(group, request.Staged)
            ?? throw new InvalidOperationException(request.Staged == 0
                ? $"Group {group} is not on this node."
                : $"Group {group} has no staged snapshot {request.Staged:x} on this node.");
        if (!request.IsMetBy(origin.Applied())
            || (origin.FitsAsync is { } fits && !await fits(request.MaxBytes, cancellationToken).ConfigureAwait(false)))
            return new SnapshotOpenReply(SnapshotOpenStatus.Behind, null).Encode();
        SnapshotReader reader =
            node switch { < 0 => SnapshotReader.OtherSite, < FirstBackupReader => SnapshotReader.Node, _ => SnapshotReader.Backup };
        while (true)
        {
            ServedSnapshot? snapshot;
            bool isNew = false;
            List<ServedSnapshot> unused = [];
            lock (_gate)
            {
                if (_stopping.IsCancellationRequested)
                    throw new TableClosedException("The node is stopping.");
                int before = place is null ? 0 : _queue.Before(place);
                snapshot = Shareable(group, request, isFull: !HasRoom(reader, group, before));
                // Release this table's other snapshots for the requesting node. It is asking for a new one, so it no longer reads them.
                Leave(node, group, request.Staged, snapshot, unused);
                if (snapshot is null && HasRoom(reader, group, before))
                {
                    snapshot = Begin(group, request.Staged, origin, reader);
                    isNew = true;
                }

                if (snapshot is not null)
                {
                    snapshot.Users.Add(node);
                    snapshot.UsedAt = time.GetTimestamp();
                    if (place is not null)
                        _queue.Serve(place);
                }
            }

            await RemoveAsync(unused).ConfigureAwait(false);
            if (snapshot is null)
                return null;
            // If this request times out, the snapshot is still created, and the caller's next request reuses it.
            SnapshotManifest manifest = await snapshot.Making.WaitAsync(cancellationToken).ConfigureAwait(false);
            if (request.IsMetBy(manifest.Applied))
                return new SnapshotOpenReply(
                    SnapshotOpenStatus.Ready, manifest with { LeaderTerm = Math.Max(manifest.LeaderTerm, origin.Term()) }).Encode();
            if (isNew)
                throw new InvalidOperationException(
                    $"Group {group}: the checkpoint holds {manifest.Applied}, which is older than the state that it was taken from.");
        }
    }

    /// <summary>
    /// Finds a snapshot to reuse: one that meets the request or is still being created. A snapshot older than ShareAge is reused only if
    /// the limit on open snapshots is reached.
    /// </summary>
    private ServedSnapshot? Shareable(long group, SnapshotOpenRequest least, bool isFull) =>
        _open.Values.Where(snapshot => snapshot.Group == group && snapshot.Staged == least.Staged).FirstOrDefault(snapshot =>
            snapshot.Manifest is not { } manifest
            || (least.IsMetBy(manifest.Applied) && (isFull || time.GetElapsedTime(snapshot.MadeAt) < options.ShareAge)));

    /// <param name="before">The number of tables that are waiting ahead of this one.</param>
    private bool HasRoom(SnapshotReader reader, long group, int before)
    {
        int max = reader == SnapshotReader.Backup ? options.MaxOpenForBackups : options.MaxOpen;
        return _open.Values.Count(snapshot => snapshot.Reader == reader && !IsSlow(snapshot)) + before < max
            && _open.Values.Count(snapshot => snapshot.Reader == reader && snapshot.Group == group) < max;
    }

    private bool IsSlow(ServedSnapshot snapshot) => snapshot is { Reader: SnapshotReader.OtherSite, Manifest: not null }
        && time.GetElapsedTime(snapshot.MadeAt) >= options.TurnDuration;

    private void Leave(long node, long group, UInt128 staged, ServedSnapshot? except, List<ServedSnapshot> unused)
    {
        foreach (ServedSnapshot snapshot in _open.Values.Where(open => open.Group == group && open.Staged == staged && open != except)
            .ToList())
            Leave(node, snapshot, unused);
    }

    private ServedSnapshot Begin(long group, UInt128 staged, SnapshotOrigin origin, SnapshotReader reader)
    {
        Guid id = Guid.NewGuid();
        ServedSnapshot snapshot = new(id, group, staged, Path.Combine(scratch, $"snapshot-{id:N}")) { Reader = reader };
        _open.Add(id, snapshot);
        CancellationToken stop = _stopping.Token;
        snapshot.Making = Task.Run(() => Make(snapshot, origin, stop), CancellationToken.None);
        return snapshot;
    }

    private SnapshotManifest Make(ServedSnapshot snapshot, SnapshotOrigin origin, CancellationToken stop)
    {
        try
        {
            SnapshotManifest manifest = snapshot.Make(origin, stop);
            lock (_gate)
            {
                snapshot.Manifest = manifest;
                snapshot.MadeAt = snapshot.UsedAt = time.GetTimestamp();
            }

            LogMade(snapshot.Group, manifest.Id, manifest.Applied.Index, manifest.Files.Count, manifest.Bytes);
            return manifest;
        }
        catch
        {
            lock (_gate)
                _open.Remove(snapshot.Id);
            Delete(snapshot);
            throw;
        }
    }
}
