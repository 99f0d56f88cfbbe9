using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Tables;
using Metadata = Regatta.Protocol.Replication.Metadata;
using SiteEpoch = Regatta.Core.SiteEpoch;
using SiteNode = Regatta.Protocol.Replication.SiteNode;

namespace Regatta.Node;

/// <summary>
/// Changes the leader site. With the leader site's help no write is lost: it begins the epoch of its successor in the history of each table, accepts no
/// writes after that, and the successor accepts writes to a table once it has received that revision. Without it, the successor begins the epoch
/// itself, after what it has received.
/// </summary>
/// <param name="leader">The leader site.</param>
internal sealed partial class Promotion(
    SiteLeadership leadership, Catalogue catalogue, TableReconciler reconciler, ServedTables served, SiteNodes nodes, SiteFollowing following, SiteMeetings meetings, ChannelSet leader, Guid history, TimeProvider time, ILogger<Promotion> logger)
{
    private const string WhatNeedsLevel = "a change of the leader site";

    private static readonly TimeSpan LookAgain = TimeSpan.FromMilliseconds(10);

    private static readonly TimeSpan Settling = TimeSpan.FromSeconds(2);

    private static readonly Rejection NoAddress = Rejection.Precondition(
        "other sites could not follow this one, because it has no address for them: set replication.address on its nodes, and replication.advertise-address if it is 0.0.0.0");

    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>This site leads all tables, not only the catalogue.</summary>
    private bool LeadsAll => leadership.Leads && reconciler.Reached >= catalogue.Group.Reader.Revision && served.Snapshot.Tables.All(leadership.HasBegun);

    /// <summary>Makes this site the leader site. Completes when it accepts writes to all tables.</summary>
    /// <param name="isForced">Do not ask the leader site.</param>
    /// <exception cref="RpcException">This site may still become the leader site, if the leader site was asked. The call can be repeated.</exception>
    public async Task<PromoteResponse> PromoteAsync(bool isForced, CallDeadline deadline)
    {
        bool isTurn = false;
        try
        {
            await Turn.WaitAsync(deadline.Token);
            isTurn = true;
            FollowingResponse before = isForced ? await following.AllAsync(deadline.Token) : await SettledAsync(deadline.Token);
            if (!leadership.Leads || (isForced && !LeadsAll))
                await BecomeLeaderAsync(before, isForced, deadline);
            while (!LeadsAll)
                await Task.Delay(LookAgain, time, deadline.Token);
            return Describe(before, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("this site may still become the leader site; `regatta site status` shows it");
        }
        finally
        {
            if (isTurn)
                Turn.Release();
        }
    }

    /// <summary>At the leader site: hands over to another one.</summary>
    /// <param name="node">A node of that site.</param>
    /// <exception cref="RpcException">This site does not lead, or others could not follow that one.</exception>
    /// <exception cref="InvalidDataException">The id of the site is malformed.</exception>
    public async Task AppointAsync(SiteNode node, CallDeadline deadline)
    {
        Guid successor = CommandMessages.Id(node.Site);
        await Freshness.BarrierBeforeWriteAsync(catalogue.Group, deadline);
        // This site may still lack writes of its predecessor. The successor must get them, too.
        while (leadership.Leads && !LeadsAll)
            await Task.Delay(LookAgain, time, deadline.Token);
        if (!leadership.Leads)
            throw new NotLeadingException();
        if (served.Snapshot.Faults.Values.FirstOrDefault() is { } fault)
            throw Rejection.Precondition($"the leader site cannot serve all tables: {fault.Message}").ToException();
        await nodes.ThrowIfOlderAsync(FeatureLevel.SiteEpochs, WhatNeedsLevel, deadline.Token);
        // Before the epoch: who learns of the successor also learns where it is.
        await meetings.RegisterAsync(node, deadline.Token);
        if (successor == leadership.Site || meetings.AddressesOf(successor).IsEmpty)
            throw NoAddress.ToException();
        await BeginAsync(new SiteEpoch(catalogue.Epoch.Number + 1, successor, leadership.Site), deadline);
    }

    private async Task BecomeLeaderAsync(FollowingResponse before, bool isForced, CallDeadline deadline)
    {
        ThrowIfImpossible(before, isForced);
        await nodes.ThrowIfOlderAsync(FeatureLevel.SiteEpochs, WhatNeedsLevel, deadline.Token);
        if (isForced)
        {
            await BeginAsync(new SiteEpoch(leadership.Latest.Number + 1, leadership.Site, leadership.Site), deadline);
            return;
        }

        await AskLeaderAsync(deadline);
    }

    /// <summary>How this site follows the leader site. Shortly after another change of leaders that takes a moment to settle.</summary>
    private async Task<FollowingResponse> SettledAsync(CancellationToken deadline)
    {
        long started = time.GetTimestamp();
        while (true)
        {
            FollowingResponse found = await following.AllAsync(deadline);
            if (!found.Tables.Any(Lags) || time.GetElapsedTime(started) > Settling)
                return found;
            await Task.Delay(LookAgain, time, deadline);
        }
    }

    private async Task BeginAsync(SiteEpoch epoch, CallDeadline deadline)
    {
        ProposalOutcome outcome = await catalogue.Group.ProposeAsync(new EpochCommand(epoch, new Incarnation(history, CatalogueKeys.CatalogueIncarnation)), deadline.Token);
        if (outcome.Result is not ReplicatedResult begun)
            throw Failures.Proposal(outcome, deadline);
        if (!begun.IsApplied)
            throw new Rejection(StatusCode.Aborted, "the leader site has changed meanwhile; see `regatta site status`").ToException();
        LogBegun(epoch.Number, epoch.Site, begun.Revision);
    }

    /// <summary>The table does not get the leader site's changes at present.</summary>
    private static bool Lags(FollowedTable table) =>
        table.Following.State is not (Following.Types.State.Following or Following.Types.State.CatchingUp) || table.Following.Reason.Length > 0;

    private void ThrowIfImpossible(FollowingResponse before, bool isForced)
    {
        if (GoHistory.Is(history))
            throw Rejection.Precondition("this site follows a site that runs Go Regatta, which cannot follow others").ToException();
        if (isForced)
            return;
        if (served.Snapshot.Faults.Values.FirstOrDefault() is { } fault)
            throw Rejection.Precondition($"this site cannot serve all tables: {fault.Message}").ToException();
        if (!meetings.HasAddress)
            throw NoAddress.ToException();
        // Writes wait until this site has everything.
        if (before.Tables.FirstOrDefault(Lags) is { } lagging)
        {
            throw Rejection.Precondition(
                $"{lagging.Name} does not follow the leader site ({lagging.Following.State}): {lagging.Following.Reason}. Wait until `regatta site status` shows no reason. If the leader site is lost, use "
                    + "--force: writes that only it has are given up").ToException();
        }
    }

    private async Task AskLeaderAsync(CallDeadline deadline)
    {
        AppointRequest request = new() { HistoryId = CommandMessages.Id(history), Node = meetings.Self };
        long started = time.GetTimestamp();
        for (int attempt = 1; ; attempt++)
        {
            ChannelRoute route = leader.Count > 0 ? leader.Current : throw new NotLeadingException();
            try
            {
                await new Metadata.MetadataClient(route.Invoker).AppointAsync(request, deadline: deadline.Until, cancellationToken: deadline.Token);
                return;
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.Unavailable && (attempt < leader.Count || time.GetElapsedTime(started) < Settling) && !deadline.Token.IsCancellationRequested)
            {
                // Perhaps a site that leads no more, and this one has yet to find the next.
                leader.Leave(route);
                await Task.Delay(LookAgain, time, deadline.Token);
            }
            catch (RpcException e) when (!deadline.Token.IsCancellationRequested)
            {
                throw new Rejection(
                    StatusCode.FailedPrecondition,
                    $"{LeaderSiteEndpoints.Describe(e, route.Address)}. Try again; if the leader site is lost, use --force: writes that only it has are given up").ToException();
            }
        }
    }

    private PromoteResponse Describe(FollowingResponse before, CancellationToken deadline)
    {
        PromoteResponse reply = new();
        foreach (ServedTable table in served.Snapshot.Tables)
        {
            deadline.ThrowIfCancellationRequested();
            FollowedTable? row = before.Tables.FirstOrDefault(row => row.Name == table.Name);
            // Without a row this site led before, and the beginning may be compacted.
            if (LastBefore(catalogue.Epoch, table, (long)(row?.Revision ?? 0)) is { } last)
                reply.Tables.Add(new PromotedTable { Name = table.Name, Revision = (ulong)last, FormerLeaderRevision = Math.Max((ulong)last, row?.Following.LeaderRevision ?? 0) });
        }

        return reply;
    }

    /// <summary>The revision before the epoch's beginning; null: not in the changelog.</summary>
    /// <param name="from">An earlier one.</param>
    private static long? LastBefore(SiteEpoch epoch, ServedTable table, long from)
    {
        IChangeReader changes = table.Group.Reader.OpenChanges(from + 1, ChangeParts.Effects);
        while (changes.Read(1 << 20) is ChangelogRead.Records { Items: var records })
        {
            foreach (StoredChange record in records)
            {
                if (ChangeCodec.Read(record.Record).Changes is [Change.Epoch begun] && begun.Begun == epoch)
                    return record.Revision - 1;
            }
        }

        return null;
    }

    [LoggerMessage(LogLevel.Warning, "Epoch {Epoch} of site {Site:N} begins at revision {Revision} of the catalogue")]
    private partial void LogBegun(long epoch, Guid site, long revision);
}
