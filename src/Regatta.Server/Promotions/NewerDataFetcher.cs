using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Promotions;

/// <summary>
/// The part of <see cref="PromotionCatchUp"/> for a leader site that holds writes (<see cref="NewerDataHold"/>). It replaces a table by a
/// snapshot if the site that is ahead cannot be called, or if this site has forked the table on its old disks. Thread-safe.
/// </summary>
internal sealed partial class NewerDataFetcher(
    NewerDataHold hold, CallingNodes callers, TableCatalogue catalogue, ServedTables served, IRemoteSiteClient sites, IGroupHost groups,
    TimeProvider time, ILogger<NewerDataFetcher> logger)
{
    private const string ForkWarning = "if this site has accepted writes on its old disks, those in the tables that it fetches are "
        + "discarded; `regatta site surplus` lists them afterwards";

    // A site calls again within this time after this node's start.
    private static readonly TimeSpan CallerTimeout = TimeSpan.FromSeconds(6);

    private static readonly TimeSpan CallerPollInterval = TimeSpan.FromMilliseconds(250);

    private static readonly TimeSpan ForkCheckTimeout = TimeSpan.FromSeconds(10);

    /// <summary>Returns the calling nodes of the sites that are ahead and have not answered at an address.</summary>
    public async Task<InventoryResult[]> ListCallersAsync(
        IEnumerable<InventoryResult> answers, IList<string> skipped, CancellationToken cancellationToken)
    {
        HashSet<string> missing = [.. FindUnanswered(answers, skipped)];
        if (missing.Count == 0)
            return [];
        for (long startedAt = time.GetTimestamp(); ; await Task.Delay(CallerPollInterval, time, cancellationToken))
        {
            InventoryResult[] calling =
                [.. (await callers.ListAsync(cancellationToken)).Select(ToResult).Where(node => missing.Contains(node.Site))];
            if (missing.IsSubsetOf(calling.Select(static node => node.Site)) || time.GetElapsedTime(startedAt) >= CallerTimeout)
                return calling;
        }
    }

    /// <summary>Makes the plan list each site that is ahead, and call it a loss if its data cannot be fetched.</summary>
    public void AddTo(PromotionPlan plan, IEnumerable<InventoryResult> remotes, IList<string> skipped)
    {
        HashSet<string> unanswered = [.. FindUnanswered(remotes, skipped)];
        HashSet<string> fetchedFrom = [.. plan.Tables.Select(static table => table.BestSite)];
        ILookup<string, AskedSite> listed = plan.Sites.ToLookup(static site => site.Name);
        foreach (string name in hold.Sites)
        {
            AskedSite? site = listed[name].FirstOrDefault();
            if (site is null)
                plan.Sites.Add(site = new AskedSite { Name = name, Problem = InventoryResult.SkippedReason });
            if (unanswered.Contains(name))
                (site.IsLoss, site.Problem) = (true, "it has newer data, but cannot be reached now");
            else if (fetchedFrom.Contains(name))
                site.Warnings.Add(ForkWarning);
        }
    }

    /// <summary>Whether this copy replaces this site's table if the two conflict.</summary>
    /// <exception cref="ServerException">It is a catalogue that gives another name to one of this site's tables.</exception>
    public bool Prevails(ITableGroup group, TableCopyInfo best)
    {
        if (best.Node is not { Response: { } response } node || !hold.Sites.Contains(node.Site))
            return false;
        if (group.GroupId == CatalogueKeys.CatalogueGroupId)
            ThrowIfTableWouldBeRenamed(response, node.Site);
        return node.Caller is not null || best.Position.Epoch == group.Reader.Epoch;
    }

    /// <summary>Replaces the table by a snapshot of a copy that <see cref="Prevails"/>.</summary>
    /// <returns>False if ordinary replication can fetch the missing changes.</returns>
    /// <exception cref="ServerException">The transfer has failed. It resumes when the command is repeated.</exception>
    public async Task<bool> TryReplaceAsync(
        ITableGroup group, Incarnation incarnation, TableCopyInfo best, CancellationToken cancellationToken)
    {
        (InventoryResult node, string table, long revision) = (best.Node!, best.State.Name, best.Position.Revision);
        if ((group.Reader.Epoch, group.Reader.Revision).CompareTo(best.Position) >= 0)
            return true;
        if (node.Caller is null && !await HasForkedAsync(group, incarnation, best, cancellationToken))
            return false;
        RemoteSnapshotRpc source = node.Caller is { } caller
            ? ReadFrom(caller, table, incarnation)
            : UpstreamSnapshotFetcher.CreateFetchCall(sites.GetClientFor(node.Address), table, incarnation, catalogue.Epoch);
        LogReplacing(table, group.Reader.Revision, revision, node.Site);
        try
        {
            InstallCommand install =
                await groups.StageRemoteSnapshotAsync(group.GroupId, source, revision, sourceTable: null, cancellationToken);
            if (await group.ProposeAsync(install, cancellationToken) is { Result: null } failed)
                throw new IOException(failed.Reason);
            await group.WaitForRevisionAsync(install.Revision, cancellationToken);
            return true;
        }
        catch (Exception e) when (e is IOException or TimeoutException or InvalidDataException or TableClosedException)
        {
            throw ServerError.FailedPrecondition(
                $"this site was not promoted: site {node.Site} has revision {revision} of table '{table}', but this site could not "
                + $"fetch it ({e.Message}). Repeat the command to continue, or discard the remaining writes")
                .UnlessSkipping(node.Site).ToException();
        }
    }

    private static InventoryResult ToResult(CallingNode node)
    {
        // The address only tells the nodes apart.
        Uri address = new($"calls://{CommandProtoMapper.Id(node.Inventory.Node.Site):N}/{node.Inventory.Node.NodeId}");
        return new InventoryResult(address, CallingNodes.SiteNameOf(node.Inventory), node.Inventory) { Caller = node };
    }

    private async Task<bool> HasForkedAsync(
        ITableGroup group, Incarnation incarnation, TableCopyInfo best, CancellationToken cancellationToken)
    {
        TablePuller puller = new(
            group, best.State.Name, incarnation, comparesHistory: true, sites.GetClientFor(best.Node!.Address), new PullOptions(),
            Random.Shared, time, logger)
        { Epoch = best.Position.Epoch };
        using TimeLimit limit = new(ForkCheckTimeout, time, cancellationToken);
        try
        {
            return await puller.PredictStateAsync(limit.Token) == PullState.Fenced;
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException or TableClosedException)
        {
            // The ordinary catch-up tries for longer, and refuses a conflict.
            return false;
        }
    }

    private IEnumerable<string> FindUnanswered(IEnumerable<InventoryResult> remotes, IList<string> skipped) => hold.Sites
        .Except(remotes.Where(static node => node.Response is not null).Select(static node => node.Site))
        .Where(site => !skipped.Skips(site));

    /// <summary>
    /// Forked catalogues can give one id to different tables. A site with such a table cannot lead until a leader site has replaced it, so
    /// refuse before the catalogue is changed.
    /// </summary>
    private void ThrowIfTableWouldBeRenamed(InventoryResponse remote, string site)
    {
        foreach (InventoryTable row in remote.Tables)
        {
            if (served.Snapshot.Find((long)row.Incarnation) is not { } own || own.Name == row.Name)
                continue;
            throw ServerError.FailedPrecondition(
                $"this site was not promoted: table '{own.Name}', which it has created on its old disks, has the id of table '{row.Name}' "
                + $"at site {site}. To keep the data of {site}, give it a replication.address if it has none, and run "
                + $"`regatta site promote --force --old-leader-stopped --skip-sites '*'` at site {site}")
                .UnlessSkipping(site).ToException();
        }
    }

    private RemoteSnapshotRpc ReadFrom(CallingNode node, string table, Incarnation incarnation)
    {
        FilesRequest template = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            Incarnation = (ulong)incarnation.Number,
            Fetch = ByteString.CopyFrom(Guid.NewGuid().ToByteArray()),
        };
        return async (call, request, cancellationToken) => await callers.ReadFilesAsync(
            node, new FilesRequest(template) { Call = call, Request = ByteString.CopyFrom(request.Span) }, cancellationToken);
    }

    [LoggerMessage(LogLevel.Warning, "Table {Table} at revision {Revision} is being replaced by revision {Best} of site {Site}")]
    private partial void LogReplacing(string table, long revision, long best, string site);
}
