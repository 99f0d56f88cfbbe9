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
/// </remarks>
/// <param name="getHistoryId">
/// Returns a new site's history id, a random id that a leader site shares with its follower sites. The call can be slow. If null, this node
/// can join a site but cannot create one.
/// </param>
internal sealed partial class SiteBootstrap(
    NodeDirectory directory, SiteMembers members, Func<CancellationToken, Task<Guid>>? getHistoryId, StartupStatus progress,
    TimeProvider time, ILogger<SiteBootstrap> logger)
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
        if (directory.Identity.State == NodeState.New && members.IsSingleNode && getHistoryId is not null)
            directory.BootstrapSingleNodeSite(await getHistoryId(cancellationToken).ConfigureAwait(false));
        long startedAt = time.GetTimestamp();
        int peerCount = members.Ids.Length - 1;
        bool hasWarned = false;
        Guid? history = null;
        while (directory.Identity.State == NodeState.New)
        {
            NodeSiteInfo[] replies = await QueryPeersAsync(cancellationToken).ConfigureAwait(false);
            if (replies.FirstOrDefault(reply => reply.HistoryId != Guid.Empty) is { } site)
                Join(site);
            else if (getHistoryId is not null && directory.Identity.NodeId == members.Ids[0] && replies.Length >= Majority(peerCount))
            {
                // Creating the site takes two passes of this loop. The first calls getHistoryId, which can be slow. The second asks the
                // peers again, because their answers might have changed meanwhile.
                if (history is { } historyId)
                    await CreateSiteAsync(historyId, replies, cancellationToken).ConfigureAwait(false);
                else
                    history = await getHistoryId(cancellationToken).ConfigureAwait(false);
            }
            else
            {
                progress.Report(getHistoryId is null
                    ? $"waiting for the site's nodes to connect: run `regatta node add {directory.Identity.NodeId}=HOST:PORT` at that site"
                    : $"waiting for other nodes to create the site: its disk is empty, and no other node belongs to a site yet. "
                        + $"Start the other nodes; node {members.Ids[0]} creates the site when {Majority(peerCount)} of {peerCount} others "
                        + $"answer it ({replies.Length} of {peerCount} answer this node)");
                // Delay the warning, because nodes that are started together need a moment to find each other.
                if (!hasWarned && getHistoryId is not null && time.GetElapsedTime(startedAt) >= WarningDelay)
                {
                    LogWaits(members.Ids[0], replies.Length, peerCount);
                    hasWarned = true;
                }

                await Task.Delay(RetryDelay, time, cancellationToken).ConfigureAwait(false);
            }
        }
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
        return new NodeSiteInfo(identity.HistoryId, identity.StoreId, identity.AllFounders, hasAllData).Encode();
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
            directory.Join(site.HistoryId, site.Founders);
        }

        if (directory.Identity.State == NodeState.Member)
            LogJoined(site.HistoryId);
        else
            LogRecovers(site.HistoryId);
    }

    private async Task CreateSiteAsync(Guid history, NodeSiteInfo[] replies, CancellationToken cancellationToken)
    {
        ImmutableArray<Guid> founders = [directory.Identity.StoreId, .. replies.Select(reply => reply.StoreId)];
        NodeSiteInfo site = new(history, directory.Identity.StoreId, founders, HasAllData: true);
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

    [LoggerMessage(LogLevel.Warning,
        "Node is waiting for other nodes to create the site: {Answers} of {Others} answer. "
            + "Node {First} creates it when a majority of the others answers")]
    private partial void LogWaits(long first, int answers, int others);
}
