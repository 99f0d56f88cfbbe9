using System.Collections.Concurrent;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Promotions;

/// <summary>
/// At a trusted follower site: tells the leader site that this site is ahead of it, and then sends the files that it asks for. All calls
/// go to the leader site, so this site needs no address. If it has none, it also shows its revisions to a leader site that is starting.
/// Thread-safe.
/// </summary>
internal sealed partial class NewerDataReporter(
    SiteLeadership leadership, SiteFollower follower, TableCatalogue catalogue, ServedTables served, TableRevisionInventory inventory,
    PromotionRights rights, HealthReportCache reports, IRemoteSiteClient sites, IGroupHost groups, ServerOptions options,
    SiteNodeRegistry registry, UpstreamWatermarkProbe probe, TimeProvider time, ILogger<NewerDataReporter> logger)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RepeatInterval = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan ReportTimeout = CallingNodes.PollTime + RoundTripTracker.MaxTimeout;
    private static readonly TimeSpan ReplyTimeout = TimeSpan.FromMinutes(1);

    private readonly ConcurrentDictionary<Task, bool> _replies = new();

    // Completes when this node has a new connection to its upstream. The leader site might then be starting.
    private Task _reconnection = Task.CompletedTask;

    // The epoch in which the leader site has said that it holds writes for this site.
    private SiteEpoch? _heldEpoch;

    private ulong _mailboxNodeId;

    private bool IsTrusted => catalogue.UpstreamKind.HasEpochs && rights.CheckPromoteRight(rights.LocalIdentity) is null;

    private bool HasFoundLeaderBehind => served.Snapshot.Tables.Select(static table => table.Group.GroupId)
        .Prepend(CatalogueKeys.CatalogueGroupId).Any(group => follower.GetStatus(group)?.State == PullState.LeaderBehind);

    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync(ReportAsync, [leadership.Changed, follower.FoundLeaderBehind, probe.Reconnected], time, logger, stopping);
        await Task.WhenAll(_replies.Keys);
    }

    private async Task<TimeSpan> ReportAsync(CancellationToken stopping)
    {
        if (leadership.Current.ClaimsLeadership)
            return Timeout.InfiniteTimeSpan;
        SiteEpoch epoch = leadership.LatestEpoch;
        // A leader site that has fetched only the catalogue sends none of the tables that it has added, so no puller finds it behind.
        bool isAsked = catalogue.Group.LeaderNodeId == options.RaftNodeId && HasLeaderSiteFinding(PeerStartupFacts.IsHold);
        bool mightBeAhead = _heldEpoch == epoch || HasFoundLeaderBehind || isAsked;
        // Below a relay, only the leader site's report shows that it is starting.
        bool mightBeAwaited = !registry.HasAddress
            && (_reconnection.IsCompleted || HasLeaderSiteFinding(static finding => finding.Kind == HealthFinding.Types.Kind.NotReady));
        TimeSpan idleDelay = registry.HasAddress ? RepeatInterval : CheckInterval;
        if (!(mightBeAhead || mightBeAwaited) || !served.HasCatalogue || !IsTrusted)
            return idleDelay;
        Task reconnection = probe.Reconnected.Next;
        try
        {
            if (mightBeAhead || (await SendAsync(new NewerDataReport { Node = registry.Self }, stopping)).WantsInventory)
            {
                while (leadership.LatestEpoch == epoch && await PollAsync(stopping))
                    _heldEpoch = epoch;
            }
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException)
        {
            LogNotReported(e.Message);
            if (e is not LeaderSiteException { Failure: LeaderSiteFailure.Refused })
                return CheckInterval;
        }

        (_heldEpoch, _reconnection) = (null, reconnection);
        return mightBeAhead ? RepeatInterval : idleDelay;
    }

    private bool HasLeaderSiteFinding(Func<HealthFinding, bool> isWanted) =>
        reports.UpstreamPathFrom(CommandProtoMapper.Id(leadership.SiteId)) is [.., { Report.Leads: true } leader]
        && reports.IsRecent(leader) && leader.Report.Findings.Any(isWanted);

    private async Task<NewerDataReceipt> SendAsync(NewerDataReport report, CancellationToken stopping)
    {
        using TimeLimit limit = new(report.Reply is null ? ReportTimeout : ReplyTimeout, time, stopping);
        report.HistoryId = CommandProtoMapper.Id(catalogue.HistoryId);
        return await sites.ReportNewerDataAsync(report, limit.Token);
    }

    /// <returns>Whether the leader site holds writes for this site.</returns>
    private async Task<bool> PollAsync(CancellationToken stopping)
    {
        NewerDataReport report = new() { Inventory = inventory.GetLocal(), MailboxNodeId = _mailboxNodeId };
        NewerDataReceipt receipt = await SendAsync(report, stopping);
        _mailboxNodeId = receipt.MailboxNodeId;
        foreach (Task done in _replies.Keys.Where(static reply => reply.IsCompleted))
        {
            _replies.TryRemove(done, out _);
            await done;
        }

        foreach (FilesCall call in receipt.Calls)
            _replies[ReplyAsync(call, receipt, stopping)] = true;
        return receipt.Holds;
    }

    private async Task ReplyAsync(FilesCall call, NewerDataReceipt receipt, CancellationToken stopping)
    {
        int maxPartBytes = (int)Math.Clamp(receipt.MaxPartBytes, 1, int.MaxValue);
        try
        {
            (ReadOnlyMemory<byte> reply, string error) = await ReadFilesAsync(call.Request ?? new FilesRequest(), stopping);
            int offset = 0;
            do
            {
                ByteString data = ByteString.CopyFrom(reply.Span.Slice(offset, Math.Min(maxPartBytes, reply.Length - offset)));
                BatchPart part = new() { Offset = (uint)offset, TotalBytes = (uint)reply.Length, Data = data };
                FilesCallReply next = new() { Id = call.Id, Part = part, Error = error };
                await SendAsync(new NewerDataReport { Reply = next, MailboxNodeId = receipt.MailboxNodeId }, stopping);
                offset += data.Length;
            }
            while (offset < reply.Length);
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException)
        {
            // The promotion that waits for this reply fails, and says so.
            LogNotReported(e.Message);
        }
    }

    private async Task<(ReadOnlyMemory<byte> Reply, string Error)> ReadFilesAsync(FilesRequest request, CancellationToken cancellationToken)
    {
        try
        {
            if (FindGroup(request) is not { } group)
                return (default, "its node no longer has the table");
            byte method = (byte)Math.Min(request.Call, byte.MaxValue);
            Guid fetch = CommandProtoMapper.Id(request.Fetch);
            return (await groups.ServeSnapshotAsync(fetch, group.GroupId, method, request.Request.Memory, cancellationToken), "");
        }
        catch (Exception e) when (e is IOException or InvalidDataException or InvalidOperationException or TableClosedException)
        {
            return (default, $"its node cannot send the table's files: {e.Message}");
        }
    }

    private ITableGroup? FindGroup(FilesRequest request)
    {
        if (request.Table.ToStringUtf8() == LeaderSiteTables.CatalogueTableName)
            return catalogue.Group;
        ServedTable? table = served.Find(request.Table);
        return new[] { table, table?.Predecessor }.FirstOrDefault(copy => copy?.Incarnation.Number == (long)request.Incarnation)?.Group;
    }

    [LoggerMessage(LogLevel.Debug, "Report of newer data to the leader site failed: {Reason}")]
    private partial void LogNotReported(string reason);
}
