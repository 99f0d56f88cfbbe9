using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.Storage.DataDirectory;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Makes a node with an empty data directory create a new site or join the existing one. The node with the lowest id creates the site once
/// a majority of the other nodes report that they belong to none.
/// </summary>
/// <remarks>
/// The nodes that take part in creating the site are its founders, and the ids of their data directories are recorded. A node that joins
/// with any other directory must fetch all tables. If there is no site yet and too few nodes answer, the node keeps waiting.
/// A leader site also needs an operator's request. Every member has the request's administrator on its disk, or has joined after that
/// rule was committed, so no node serves the site without it.
/// </remarks>
internal sealed partial class SiteBootstrap(
    NodeDirectory directory, SiteMembers members, SiteOptions options, StartupStatus progress, TimeProvider time,
    ILogger<SiteBootstrap> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan ResponseTimeout = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan WarningDelay = TimeSpan.FromSeconds(3);

    private readonly Lock _joinLock = new();

    /// <summary>
    /// Joins or creates a site, and waits for the other nodes if necessary. Does nothing if this node already belongs to a site.
    /// </summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        long startedAt = time.GetTimestamp();
        string? loggedObstacle = null;
        Guid? history = null;
        while (directory.Identity.State == NodeState.New)
        {
            NodeSiteInfo[] replies = await QueryPeersAsync(cancellationToken).ConfigureAwait(false);
            SiteInitRequest? request = options.CheckInitRequest is null ? null : directory.ReadInitRequest();
            if (replies.FirstOrDefault(reply => reply.HistoryId != Guid.Empty) is { } site)
                Join(site);
            else if (FindObstacle(request, replies.Length) is { } obstacle)
            {
                progress.Report(obstacle);
                // Delay the warning, because nodes that are started together need a moment to find each other.
                bool isOverdue = members.IsSingleNode || time.GetElapsedTime(startedAt) >= WarningDelay;
                if (isOverdue && options.GetHistoryId is not null && obstacle != loggedObstacle)
                    LogWaits(loggedObstacle = obstacle);
                await Task.Delay(RetryDelay, time, cancellationToken).ConfigureAwait(false);
            }
            // Creating the site takes two passes of this loop. The first calls GetHistoryId, which can be slow. The second asks the
            // peers again, because their answers might have changed meanwhile.
            else if (history is { } historyId)
                await CreateSiteAsync(historyId, request, replies, cancellationToken).ConfigureAwait(false);
            else
                history = await options.GetHistoryId!(cancellationToken).ConfigureAwait(false);
        }

        directory.DeleteInitRequest();
    }

    /// <summary>
    /// Checks whether enough other nodes have intact disks to supply all committed entries. Used when this node starts from a copied data
    /// directory, or with a damaged log. Waits until enough nodes have answered.
    /// </summary>
    /// <returns>
    /// False if too many other nodes also have copied or empty data directories, so that the site must continue from the copies.
    /// </returns>
    public async Task<bool> PeersHaveAllDataAsync(CancellationToken cancellationToken)
    {
        int peerCount = members.Ids.Length - 1;
        int quorum = Majority(peerCount);
        while (true)
        {
            NodeSiteInfo[] replies = await QueryPeersAsync(cancellationToken).ConfigureAwait(false);
            int intactCount = replies.Count(reply => reply.HasAllData && IsOwnHistory(reply.HistoryId));
            if (intactCount >= quorum)
                return true;
            if (replies.Length - intactCount > peerCount - quorum)
                return false;
            progress.Report(DescribeConfirmationWait(quorum, peerCount, replies.Length));
            await Task.Delay(RetryDelay, time, cancellationToken).ConfigureAwait(false);
        }
    }

    public ReadOnlyMemory<byte> EncodeSiteInfo()
    {
        ThrowIfIdentityIsLost();
        NodeIdentity identity = directory.Identity;
        bool hasAllData = identity.State == NodeState.Member && !directory.IsCopy && directory.LogDamage is null;
        NodeSiteInfo info = new(identity.HistoryId, identity.StoreId, identity.AllFounders, hasAllData);
        // Read after the identity, because Join writes it before.
        return (info with { PendingAdministrator = directory.ReadPendingAdministrator() }).Encode();
    }

    public ReadOnlyMemory<byte> OnSiteCreated(ReadOnlyMemory<byte> message)
    {
        ThrowIfIdentityIsLost();
        Join(NodeSiteInfo.Decode(message));
        return EncodeSiteInfo();
    }

    internal static int Majority(int count) => (count / 2) + 1;

    // Such a node would look empty, and so help to create a new site although it may have the old one's last data.
    private void ThrowIfIdentityIsLost()
    {
        if (directory.IdentityLoss is not null)
            throw new IOException("the node has lost its file node.json");
    }

    /// <returns>Why this node cannot create the site now, or null if it can.</returns>
    private string? FindObstacle(SiteInitRequest? request, int answerCount)
    {
        if (options.GetHistoryId is null)
            return $"waiting for the site's nodes to connect: run `regatta node add {directory.Identity.NodeId}=HOST:PORT` at that site";
        string? refusal = options.CheckInitRequest?.Invoke(request);
        if (members.IsSingleNode)
            return refusal;
        int peerCount = members.Ids.Length - 1;
        if (refusal is not null)
            return $"{refusal} ({answerCount} of {peerCount} other nodes answer, and none of them belongs to a site)";
        if (directory.Identity.NodeId == members.Ids[0] && answerCount >= Majority(peerCount))
            return null;
        return "waiting for other nodes to create the site: its disk is empty, and no other node belongs to a site yet. "
            + $"Start the other nodes; node {members.Ids[0]} creates the site when {Majority(peerCount)} of {peerCount} others "
            + $"answer it ({answerCount} of {peerCount} answer this node)";
    }

    private bool IsOwnHistory(Guid historyId)
    {
        if (directory.IdentityLoss is null)
            return historyId == directory.Identity.HistoryId;
        return directory.GetTableCopies(SiteMembership.CatalogueGroupId).HistoryIds.All(own => own == historyId);
    }

    private string DescribeConfirmationWait(int quorum, int peerCount, int answerCount)
    {
        string wait =
            $"waiting until {quorum} of {peerCount} other nodes confirm that they have all data ({answerCount} of {peerCount} answer)";
        if (directory.IdentityLoss is { } loss)
            return $"{loss}; {wait}";
        if (directory.LogDamage is not null)
            return $"its Raft log is damaged or missing; {wait}";
        if (directory.IsRolledBack)
        {
            return $"its disk has gone back to an older state and may lack acknowledged writes; {wait}. Start the nodes that are down. "
                + "If they are lost for good, stop the others, and run `regatta site recover --data-dir DIRECTORY --dry-run` on each";
        }

        return $"its data directory is a copy and may lack acknowledged writes; {wait}. If nothing was written since the copy, "
            + $"delete the file '{Path.Combine(directory.Root, "place")}' and start the node again";
    }

    private void Join(NodeSiteInfo site)
    {
        lock (_joinLock)
        {
            if (directory.Identity.State != NodeState.New)
                return;
            directory.SetPendingAdministrator(site.PendingAdministrator);
            directory.Join(site.HistoryId, site.Founders);
        }

        if (directory.Identity.State == NodeState.Member)
            LogJoined(site.HistoryId);
        else
            LogRecovers(site.HistoryId);
    }

    private async Task CreateSiteAsync(Guid history, SiteInitRequest? request, NodeSiteInfo[] replies, CancellationToken cancellationToken)
    {
        SiteInitRequest? administrator = request is { Admin.Length: > 0 } ? request : null;
        if (members.IsSingleNode)
        {
            directory.SetPendingAdministrator(administrator);
            directory.BootstrapSingleNodeSite(history);
            return;
        }

        ImmutableArray<Guid> founders = [directory.Identity.StoreId, .. replies.Select(reply => reply.StoreId)];
        NodeSiteInfo site = new(history, directory.Identity.StoreId, founders, HasAllData: true) { PendingAdministrator = administrator };
        // Save the new site's identity to disk before announcing it, so that this node remembers the site after a crash.
        Join(site);
        LogFounded(site.HistoryId, founders.Length);
        ReadOnlyMemory<byte> message = site.Encode();
        // Announce the new site to the other nodes. Failures are harmless, because a node without a site keeps asking its peers.
        await Task.WhenAll(members.Peers.Select(peer => TryCallAsync(peer, PeerMethod.Found, message, cancellationToken)))
            .ConfigureAwait(false);
    }

    private async Task<NodeSiteInfo[]> QueryPeersAsync(CancellationToken cancellationToken)
    {
        NodeSiteInfo?[] replies =
            await Task.WhenAll(members.Peers.Select(peer => QueryPeerAsync(peer, cancellationToken))).ConfigureAwait(false);
        return [.. replies.OfType<NodeSiteInfo>()];
    }

    public Task<NodeSiteInfo?> QueryPeerAsync(IPeer peer, CancellationToken cancellationToken) =>
        TryCallAsync(peer, PeerMethod.Site, default, cancellationToken);

    private async Task<NodeSiteInfo?> TryCallAsync(
        IPeer peer, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        using TimeLimit timeout = new(ResponseTimeout, time, cancellationToken);
        try
        {
            return NodeSiteInfo.Decode(await peer.CallAsync(0, method, request, timeout.Token).ConfigureAwait(false));
        }
        catch (Exception e)
            when (e is IOException or InvalidDataException or OperationCanceledException && !cancellationToken.IsCancellationRequested)
        {
            return null;
        }
    }

    [LoggerMessage(LogLevel.Information, "Site created with history {History:N} by {Founders} nodes")]
    private partial void LogFounded(Guid history, int founders);

    [LoggerMessage(LogLevel.Information, "Node joined the new site with history {History:N}")]
    private partial void LogJoined(Guid history);

    [LoggerMessage(LogLevel.Warning,
        "Node has an empty disk, but is a member of the site with history {History:N}. "
            + "It votes for a table's leader only after it has fetched the table")]
    private partial void LogRecovers(Guid history);

    [LoggerMessage(LogLevel.Warning, "Node is waiting for its site: {Reason}")]
    private partial void LogWaits(string reason);
}
