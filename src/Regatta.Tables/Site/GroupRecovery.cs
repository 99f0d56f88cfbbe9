using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Security.Connections;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Snapshots;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Restores a Raft group on a node that lost its disk, and with it the record of its votes and acknowledged entries. The node fetches a
/// snapshot from the leader before it takes part again, so that it cannot vote twice in a term or lose a committed entry.
/// </summary>
/// <remarks>
/// The node first asks all other nodes for their terms, because it might have voted for any of them. It then sends ReadIndex requests to
/// find a leader whose term is at least the highest of those terms. Finally, it fetches a snapshot of everything that this leader has
/// applied, and records a vote for this leader. See docs/design/consensus.md#a-node-that-lost-its-disk.
/// </remarks>
/// <param name="connectToNodes">Connects to the nodes that peers have reported as members of the site.</param>
internal sealed partial class GroupRecovery(
    NodeDirectory directory, RaftLogStore log, SiteMembers members, GroupOptions options, StartupStatus progress,
    Func<NodeList[], CancellationToken, Task> connectToNodes, TimeProvider time,
    ILoggerFactory loggers)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(200);

    private readonly ILogger _logger = loggers.CreateLogger<GroupRecovery>();

    /// <summary>Whether this node joined the site with its current data directory, and so cannot have lost any votes or entries.</summary>
    private volatile bool _hasOriginalDisk;

    /// <summary>
    /// Restores the group's table and Raft state on this node from the leader. Retries indefinitely while the other nodes are unavailable.
    /// </summary>
    /// <param name="canStartEmpty">
    /// Returns whether this node is an initial member of a new group, in which case there is nothing to restore. See
    /// <see cref="SiteMembership.CanStartEmpty"/>.
    /// </param>
    public async Task RunAsync(GroupSpec spec, Func<bool> canStartEmpty, CancellationToken cancellationToken)
    {
        // Delete any table database that an interrupted recovery has left. The Raft log does not refer to it.
        directory.GetTableCopies(spec.GroupId).Drop();
        string? loggedProblem = null;
        Backoff backoff = SnapshotFetch.NewBackoff();
        progress.Report($"fetching table '{spec.Name}' to replace a lost disk");
        while (!canStartEmpty())
        {
            string problem;
            TimeSpan delay = RetryDelay;
            try
            {
                if (await TryRecoverAsync(spec, cancellationToken).ConfigureAwait(false) is not { } waitReason)
                    return;
                problem = waitReason;
            }
            catch (Exception e) when (e is (IOException and not SyncFailedException) or SnapshotUnavailableException or TimeoutException
                or InvalidDataException
                or InvalidOperationException)
            {
                (problem, delay) = (e.Message, backoff.Next());
            }

            if (problem != loggedProblem)
                LogWaits(spec.Name, spec.GroupId, problem);
            loggedProblem = problem;
            progress.Report($"fetching table '{spec.Name}' to replace a lost disk; the last attempt failed: {problem}");
            await Task.Delay(delay, time, cancellationToken).ConfigureAwait(false);
        }
    }

    /// <param name="term">The group's term on this node. Null if the node has not taken part in the group with its current disk.</param>
    public static ReadOnlyMemory<byte> EncodeTermReply(long? term) => PeerMessageCodec.EncodeNumbers(term is null ? 0 : 1, term ?? 0);

    /// <returns>Null if the group was recovered; otherwise a description of what the recovery is waiting for.</returns>
    private async Task<string?> TryRecoverAsync(GroupSpec spec, CancellationToken cancellationToken)
    {
        // A newly added node that still has its original disk cannot have forgotten a vote or an entry. It need not wait for all peers to
        // answer.
        _hasOriginalDisk = _hasOriginalDisk
            || await HasOriginalDiskAsync(spec.GroupId == SiteMembership.CatalogueGroupId, cancellationToken).ConfigureAwait(false);
        TermReply[] replies = await Task.WhenAll(members.Peers.Select(peer => RequestTermAsync(peer, spec.GroupId, cancellationToken)))
            .ConfigureAwait(false);
        if (!_hasOriginalDisk && FindReasonToWait(replies) is { } waitReason)
            return waitReason;
        long minTerm = replies.Max(static reply => reply.Term) ?? 0;
        foreach (IPeer peer in members.Peers)
        {
            if (await RequestReadIndexAsync(peer, spec.GroupId, cancellationToken).ConfigureAwait(false) is not { } firstRead
                || firstRead.Term < minTerm)
                continue;
            // Ask for the read index a second time. During the first request, the leader might have committed more entries by counting an
            // acknowledgement that this node sent before losing its disk. The snapshot must include those entries.
            if (await RequestReadIndexAsync(peer, spec.GroupId, cancellationToken).ConfigureAwait(false) is not { } readIndex
                || readIndex.Term != firstRead.Term)
                continue;
            SnapshotFetch fetch = new(SnapshotDownloadPaths.ForCatchUp(directory, spec.GroupId), spec.GroupId, spec.Incarnation,
                new SnapshotFetchOptions(), time, loggers.CreateLogger<SnapshotFetch>());
            FetchedSnapshot snapshot = await fetch.RunAsync(peer, new SnapshotOpenRequest(readIndex.Index), cancellationToken)
                .ConfigureAwait(false);
            // Reject a snapshot from a term after the one that the leader confirmed. This node may have voted in that later term before it
            // lost its disk, and must not risk voting in it again.
            if (snapshot.Applied.Term > readIndex.Term)
                return $"node {peer.NodeId}, the leader in term {readIndex.Term}, no longer leads the table";
            GroupMembers? groupMembers = await MembersRequest.SendAsync(
                peer, spec.GroupId, snapshot.Applied.Index, members, cancellationToken).ConfigureAwait(false);
            await SnapshotInstall.RunAsync(directory.GetTableCopies(spec.GroupId), log,
                snapshot with { LeaderTerm = readIndex.Term, Members = groupMembers }, peer.NodeId).ConfigureAwait(false);
            LogRecovered(spec.Name, spec.GroupId, snapshot.Applied.Index, peer.NodeId, readIndex.Term);
            return null;
        }

        return $"no node leads the table in term {minTerm} or later";
    }

    /// <summary>Asks the peers whether this node was added to the site with its current data directory.</summary>
    /// <param name="shouldConnect">
    /// Whether to also connect to the members that the peers report. Until this node has fetched the catalogue, it knows the members only
    /// from its configuration, which can be out of date.
    /// </param>
    private async Task<bool> HasOriginalDiskAsync(bool shouldConnect, CancellationToken cancellationToken)
    {
        NodeList[] lists =
            await NodeList.QueryPeersAsync(members.Peers, options.ReadBarrierTimeout, time, cancellationToken).ConfigureAwait(false);
        if (shouldConnect)
            await connectToNodes(lists, cancellationToken).ConfigureAwait(false);
        return lists.Any(list => list.Find(directory.Identity.NodeId)?.StoreId == directory.Identity.StoreId);
    }

    private static string? FindReasonToWait(TermReply[] replies)
    {
        long[] silentIds = [.. replies.Where(static reply => !reply.HasReplied).Select(static reply => reply.NodeId)];
        if (silentIds.Length > 0)
            return $"waiting for {(silentIds.Length == 1 ? "node" : "nodes")} {string.Join(", ", silentIds)}: all other nodes must answer, "
                + "because this node may have voted for any of them before it lost its disk";
        int intactCount = replies.Count(static reply => reply.Term is not null);
        int requiredCount = SiteBootstrap.Majority(replies.Length);
        if (intactCount < requiredCount)
            return $"only {intactCount} of the {replies.Length} other nodes have their data; " + $"at least {requiredCount} are needed";
        return null;
    }

    private async Task<TermReply> RequestTermAsync(IPeer peer, long group, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte>? reply = await TryCallAsync(peer, group, PeerMethod.Site, cancellationToken).ConfigureAwait(false);
        long? term = reply is { } body && PeerMessageCodec.DecodePair(body) is (1, var peerTerm) ? TermBound.Validate(peerTerm) : null;
        return new TermReply(peer.NodeId, reply is not null, term);
    }

    private async Task<(long Index, long Term)?> RequestReadIndexAsync(IPeer peer, long group, CancellationToken cancellationToken)
    {
        if (await TryCallAsync(peer, group, PeerMethod.ReadIndex, cancellationToken).ConfigureAwait(false) is not { } reply)
            return null;
        (GroupFailure failure, _, ReadOnlyMemory<byte> body) = PeerMessageCodec.DecodeOutcome(reply);
        if (failure != GroupFailure.None)
            return null;
        (long index, long term) = PeerMessageCodec.DecodePair(body);
        return (index, TermBound.Validate(term));
    }

    private async Task<ReadOnlyMemory<byte>?> TryCallAsync(IPeer peer, long group, PeerMethod method, CancellationToken cancellationToken)
    {
        using TimeLimit timeout = new(options.ReadBarrierTimeout, time, cancellationToken);
        try
        {
            return await peer.CallAsync(group, method, default, timeout.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or OperationCanceledException
            && !cancellationToken.IsCancellationRequested)
        {
            return null;
        }
    }

    /// <param name="Term">Null if the node did not reply, or has lost its disk too.</param>
    private readonly record struct TermReply(long NodeId, bool HasReplied, long? Term);

    [LoggerMessage(
        LogLevel.Warning, "Table {Table} (group {Group}) could not be fetched to this node's empty disk: {Problem}. The node tries again")]
    private partial void LogWaits(string table, long group, string problem);

    [LoggerMessage(LogLevel.Information,
        "Table {Table} (group {Group}) fetched to this node's empty disk up to index {Index}, from node {Node}, leader in term {Term}")]
    private partial void LogRecovered(string table, long group, long index, long node, long term);
}
