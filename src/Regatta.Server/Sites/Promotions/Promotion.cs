using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Gossip;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Staleness;
using Regatta.Server.Sites.Witnesses;
using Regatta.Tables;
using SiteEpoch = Regatta.Core.SiteEpoch;
using SiteNode = Regatta.Protocol.Replication.SiteNode;

namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// Makes a follower site the leader site (<c>regatta site promote</c>). Each promotion starts a new epoch, which is recorded by a marker in
/// every table.
/// </summary>
/// <remarks>
/// <para>
/// In a planned handover, the old leader site writes the marker as its last write to the table. The new leader site accepts writes once it
/// has received the marker, so nothing is lost.
/// </para>
/// <para>
/// In a forced promotion, the new leader site catches up from the trusted sites that it can reach (<see cref="PromotionCatchUp"/>), and
/// then writes the markers itself. It also writes them when it takes over from Go Regatta (<see cref="GoHandover"/>).
/// </para>
/// </remarks>
internal sealed partial class Promotion(
    SiteLeadership leadership, TableCatalogue catalogue, TableReconciler reconciler, ServedTables served,
    SiteFollowing following, EpochGossip gossip, IRemoteSites sites, Authorizer access, CallDeadlines deadlines, TimeProvider time,
    HistoryBreaks breaks, PromotionCatchUp catchUp, GoHandover fromGo, SitePlacements placements, GossipRounds rounds,
    Candidacy candidacy, SuccessorCheck successorCheck, NodeProgress progress, ILogger<Promotion> logger)
{
    // Delay before other nodes are asked again.
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(10);

    private static readonly TimeSpan Settling = TimeSpan.FromSeconds(2);

    private static readonly ServerError NoAddress = ServerError.Precondition(
        "this site cannot be promoted, because other sites have no address for it: set replication.address on this site's nodes "
        + "(if that address is 0.0.0.0, also set replication.advertise-address)");

    private static readonly ServerError Replaced = new(ErrorKind.Aborted,
        "another site was promoted during this promotion, so this site is not the leader site; see `regatta status`");

    private static readonly ServerError Unleased = ServerError.Precondition(
        "this site was promoted, but refuses writes until a majority of its witnesses confirms it as the leader site; see "
        + "`regatta status`");

    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>Performs a dry run of a forced promotion or of a takeover from Go Regatta, and returns the plan.</summary>
    /// <exception cref="ServerException">This site cannot be promoted.</exception>
    public async Task<PromotionPlan> PlanAsync(Call call, PlanPromotionRequest request)
    {
        Admit(call);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            if (request.FromGoRegatta ? !await FollowsGoAsync(deadline) : !await NeedsForceAsync(deadline))
            {
                bool renews = !request.FromGoRegatta && Renews(request.BumpRevision);
                IEnumerable<string> unconfirmed = await rounds.AnnounceAgainAsync(deadline.Token);
                return new() { Leads = true, Renews = renews, UnconfirmedAddresses = { unconfirmed }, Witnesses = { candidacy.Witnesses } };
            }

            if (request.FromGoRegatta)
                return await fromGo.PlanAsync([], deadline.Token);
            Task<PromotionPlan> planning = catchUp.PlanAsync(request, deadline.Token);
            await Task.WhenAll(planning, request.WithoutWitnesses ? Task.CompletedTask : candidacy.CanvassAsync(deadline.Token));
            return new PromotionPlan(await planning) { Witnesses = { candidacy.Witnesses } };
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("the other sites did not all answer in time; nothing was changed");
        }
    }

    /// <summary>Makes this site the leader site. Completes when it accepts writes to all tables.</summary>
    /// <exception cref="ServerException">
    /// The promotion did not complete, and the call can be repeated. If the handover was already requested, this site might still become
    /// the leader site.
    /// </exception>
    public async Task<PromoteResponse> PromoteAsync(Call call, PromoteRequest request)
    {
        Admit(call);
        if (request is { Force: true, FromGoRegatta: true })
            throw ServerError.Invalid("cannot set both force and from_go_regatta: set from_go_regatta to take over from a running "
                + "Go Regatta leader site, or force if the leader site is lost").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        return await RunAsync(request, isOrdered: true, deadline);
    }

    /// <summary>Promotes this site by force, as the last step of <c>regatta site recover</c>.</summary>
    /// <exception cref="ServerException">The promotion was refused or has failed. It can be repeated.</exception>
    public async Task TakeOverAsync(CancellationToken stopping)
    {
        using CallDeadline deadline = deadlines.StartUnlimited(stopping);
        await RunAsync(new PromoteRequest { Force = true }, isOrdered: false, deadline);
    }

    private async Task<PromoteResponse> RunAsync(PromoteRequest request, bool isOrdered, CallDeadline deadline)
    {
        bool isTurn = false;
        try
        {
            await Turn.WaitAsync(deadline.Token);
            isTurn = true;
            PromoteResponse reply = new();
            FollowingResponse before = await (request.Force ? ForceAsync(request, isOrdered, reply, deadline)
                : request.FromGoRegatta ? TakeOverFromGoAsync(request, deadline)
                : AskForHandoverAsync(request, deadline));
            await UntilLeadingAsync(request.Force, deadline.Token);
            AddTables(reply, before, deadline.Token);
            return reply;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("this site may still become the leader site; `regatta status` shows whether it has");
        }
        finally
        {
            if (isTurn)
                Turn.Release();
        }
    }

    /// <summary>At the leader site: hands the leadership over to another site.</summary>
    /// <param name="node">A node of the successor site.</param>
    /// <param name="identity">See <see cref="Call.Site"/>.</param>
    /// <exception cref="ServerException">
    /// This site is not the leader site, or other sites would be unable to follow the successor.
    /// </exception>
    /// <exception cref="InvalidDataException">The id of the site is malformed.</exception>
    public async Task AppointAsync(SiteNode node, Caller? identity, CallDeadline deadline)
    {
        Guid successor = CommandMessages.Id(node.Site);
        // This can take seconds, so it must come before the checks of this site's state.
        await successorCheck.ThrowIfUnreachableAsync(node, deadline.Token);
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        // Wait until this site has received all writes from the previous leader site, because it must pass them on to the next one.
        await NextChange.UntilAsync(next => LeadsAll(next) || !leadership.Leads, time, deadline.Token);
        if (!leadership.Leads)
            throw ServerError.NotLeaderSite.ToException();
        if (served.Snapshot.Faults.Values.FirstOrDefault() is { } fault)
            throw ServerError.Precondition(
                $"the promotion was refused, because a table is unavailable at the current leader site: {fault.Message}").ToException();
        // Refuse if this site would be allowed to keep only some tables as a follower. It would erase the other tables while the new leader
        // site still needs their last writes.
        if (placements.OwnAsFollower is { } limit)
            throw ServerError.Precondition(
                "the promotion was refused: once it became a follower, "
                    + $"the current leader site would erase tables that the new leader site still needs, because {limit}. "
                    + $"First remove the limit with `regatta limit set site-tables '{limit.Sites}' unlimited`").ToException();
        // Register the new leader site's address before its epoch begins, so that every site that learns of the promotion can reach it.
        await gossip.RegisterAsync(node, identity, claimedBy: null, deadline.Token);
        if (successor == leadership.Site || gossip.AddressesOf(successor).IsEmpty)
            throw NoAddress.ToException();
        await BeginAsync(leadership.Current.EpochToAppoint(successor), deadline);
    }

    /// <exception cref="ServerException">
    /// Another site was promoted in the meantime, or the witnesses did not grant this site its first lease in time.
    /// </exception>
    private Task UntilLeadingAsync(bool isForced, CancellationToken deadline)
    {
        long began = time.GetTimestamp();
        return NextChange.UntilAsync(
            next =>
            {
                if (LeadsAll(next))
                    return true;
                if (isForced && !leadership.Leads)
                    throw Replaced.ToException();
                if (leadership is not { Held: not null, Current.Doubt: null })
                    began = time.GetTimestamp();
                return time.GetElapsedTime(began) < Candidacy.Patience ? false : throw Unleased.ToException();
            },
            time, deadline);
    }

    /// <summary>Whether this site accepts writes to every table as well as to the catalogue.</summary>
    /// <param name="next">Collects the signals that the caller should wait for before checking again.</param>
    private bool LeadsAll(NextChange next)
    {
        next.Of(leadership.Changed, reconciler.Passed);
        return leadership is { Leads: true, Held: null } && reconciler.IsCurrent
            && served.Snapshot.Tables.All(table => leadership.HasBegun(table, next) && !leadership.LacksBreak(table));
    }

    private void Admit(Call call)
    {
        access.AuthorizeAccessChange(call, subject: null);
        access.CheckTablesToken(call);
        served.ThrowIfClosed();
        if (progress.Obstacle(table: null) is not null)
            throw PromotionCatchUp.NoMajority.ToException();
    }

    /// <summary>Checks that this site is ready for a planned promotion, then asks the leader site to hand over its role.</summary>
    /// <returns>This site's replication status before the handover.</returns>
    private async Task<FollowingResponse> AskForHandoverAsync(PromoteRequest request, CallDeadline deadline)
    {
        await PromotionCatchUp.ThrowWithoutMajorityAsync(catalogue.Group, deadline);
        FollowingResponse before = await SettledAsync(deadline.Token);
        if (leadership.Leads)
            return before;
        if (catalogue.FollowsGoRegatta)
            throw ServerError.Precondition(
                "the leader site runs Go Regatta, which does not support a planned promotion: use --from-go-regatta").ToException();
        ThrowUnlessFit();
        ThrowIfLagging(before);
        await Task.WhenAll(candidacy.CanvassAsync(deadline.Token), successorCheck.ThrowIfReportedAsync(request.SkipSites, deadline.Token));
        await AskLeaderAsync(deadline);
        return before;
    }

    /// <summary>
    /// Returns true if this site follows a Go Regatta site, or false if it is already the leader site. Throws if it cannot be promoted by
    /// force, or if its leader site does not run Go Regatta.
    /// </summary>
    private async Task<bool> FollowsGoAsync(CallDeadline deadline)
    {
        if (!await NeedsForceAsync(deadline) || leadership.Leads)
            return false;
        return catalogue.FollowsGoRegatta
            ? true
            : throw ServerError.Precondition("the leader site does not run Go Regatta: leave out --from-go-regatta").ToException();
    }

    /// <summary>
    /// Takes over from Go Regatta. This counts as a forced promotion, because Go Regatta might accept more writes and replicate them to
    /// other sites.
    /// </summary>
    private async Task<FollowingResponse> TakeOverFromGoAsync(PromoteRequest request, CallDeadline deadline)
    {
        if (!await FollowsGoAsync(deadline))
            return new FollowingResponse();
        _ = breaks.Above(known: 0, request.BumpRevision);
        SiteEpoch first = new(1, leadership.Site, leadership.Site);
        return await fromGo.RunAsync(request, () => BeginAsync(first, deadline, (long)request.BumpRevision), deadline.Token);
    }

    /// <summary>
    /// Returns this site's replication status. First waits briefly for lagging tables to catch up, since lag is normal just after another
    /// promotion.
    /// </summary>
    private async Task<FollowingResponse> SettledAsync(CancellationToken deadline)
    {
        long started = time.GetTimestamp();
        while (true)
        {
            FollowingResponse found = await following.AllAsync(deadline);
            if (!found.Tables.Any(Lags) || time.GetElapsedTime(started) > Settling)
                return found;
            await Task.Delay(RetryDelay, time, deadline);
        }
    }

    private async Task BeginAsync(SiteEpoch epoch, CallDeadline deadline, long bump = 0, Action? validate = null, params PutCommand[] more)
    {
        ProposalOutcome outcome = await catalogue.BeginEpochAsync(epoch, bump, more, validate, deadline.Token);
        if (outcome.Result is not ReplicatedResult begun)
            throw Failures.Proposal(outcome, deadline);
        if (!begun.IsApplied)
            throw new ServerError(ErrorKind.Aborted,
                "the promotion was aborted, because another promotion took effect first; see `regatta status`").ToException();
        LogBegun(epoch.Number, epoch.Site, begun.Revision);
    }

    /// <summary>
    /// Whether a table is not ready for a planned promotion: its replication is interrupted, or it has not reached the current epoch.
    /// </summary>
    /// <remarks>
    /// Such a table might hold writes that the leader site does not have. Discarding them requires a history break, which no site can make
    /// while leadership is being handed over.
    /// </remarks>
    private bool Lags(FollowedTable table) =>
        table.Following.State is not (Following.Types.State.Following or Following.Types.State.CatchingUp)
            || table.Following.Reason.Length > 0 || catalogue.Epoch != leadership.Latest
            || (served.Snapshot.Find(table.Name) is { Group.Reader.Revision: > 0 } own && !leadership.IsCurrent(own));

    private void ThrowUnlessFit()
    {
        catchUp.ThrowIfLimited();
        // A leader site needs an address at which follower sites can reach it. The exception is a recovered site that never had followers.
        if (!gossip.HasAddress && !(leadership.Role == SiteRole.Recovered && catalogue.SiteNodes().IsEmpty))
            throw NoAddress.ToException();
        // Skip the check for the 'promote' right if this is a leader site that was recovered or has suspended writes. Granting the right
        // requires a write, so the site would be stuck.
        if (leadership.Current is not ({ Role: SiteRole.Recovered } or { Leads: true, Doubt: not null }))
            gossip.ThrowUnlessMayLead();
    }

    private void ThrowIfLagging(FollowingResponse before)
    {
        if (served.Snapshot.FaultsAndDamage().Values.FirstOrDefault() is { } fault)
            throw ServerError.Precondition(
                $"the promotion was refused, because this site cannot serve all tables: {fault.Message}").ToException();
        // Refuse while a table lags, because after the handover all writes to it would wait until this site has caught up.
        if (before.Tables.FirstOrDefault(Lags) is { } lagging)
        {
            string subject = lagging.Name == LeaderSiteTables.Catalogue ? "this site" : $"table '{lagging.Name}'";
            string reason = lagging.Following.Reason.Length > 0 ? $": {lagging.Following.Reason}" : "";
            throw ServerError.Precondition(
                $"the promotion was refused, because {subject} is not up to date with the leader site{reason}. "
                + "Try again when `regatta status` shows no lag. If the leader site is lost, use --force; "
                + "writes that only the leader site has are then discarded").ToException();
        }
    }

    private async Task AskLeaderAsync(CallDeadline deadline)
    {
        AppointRequest request = new() { HistoryId = CommandMessages.Id(catalogue.History), Node = gossip.Self };
        long started = time.GetTimestamp();
        for (int attempt = 1; ; attempt++)
        {
            int nodes = sites.LeaderAddresses.Length;
            if (nodes == 0)
                throw ServerError.NotLeaderSite.ToException();
            try
            {
                await sites.AppointAsync(request, deadline);
                return;
            }
            catch (LeaderSiteException e)
                when (e.Failure == LeaderSiteFailure.Unreachable && (attempt < nodes || time.GetElapsedTime(started) < Settling))
            {
                // The call might have gone to a former leader site. Give this node time to find the current one, and then retry.
                await Task.Delay(RetryDelay, time, deadline.Token);
            }
            catch (LeaderSiteException e)
            {
                string advice = e.Failure == LeaderSiteFailure.Refused
                    ? ""
                    : ". If the leader site is lost, use --force; writes that only the leader site has are then discarded";
                throw ServerError.Precondition(
                    $"the leader site did not confirm the promotion: {e.Message}. Run `regatta status` to see which site leads now{advice}")
                    .ToException();
            }
        }
    }

    private void AddTables(PromoteResponse reply, FollowingResponse before, CancellationToken deadline)
    {
        foreach (ServedTable table in served.Snapshot.Tables)
        {
            deadline.ThrowIfCancellationRequested();
            FollowedTable? row = before.Tables.FirstOrDefault(row => row.Name == table.Name);
            // Report the table's last revision before the promotion, or omit the table if its changelog no longer goes back that far. If
            // this site was already the leader site, `row` is null, so search from revision 0.
            if (LastBefore(catalogue.Epoch, table, (long)(row?.Revision ?? 0)) is { } last)
                reply.Tables.Add(new PromotedTable
                {
                    Name = table.Name,
                    Revision = (ulong)last,
                    FormerLeaderRevision = Math.Max((ulong)last, row?.Following.LeaderRevision ?? 0),
                });
        }
    }

    /// <summary>
    /// Returns the table's last revision before the given epoch started, or null if the start of the epoch is not in the changelog.
    /// </summary>
    /// <param name="from">The revision after which to search. It must precede the start of the epoch.</param>
    private static long? LastBefore(SiteEpoch epoch, ServedTable table, long from)
    {
        IChangeReader changes = table.Group.Reader.OpenChanges(from + 1, ChangeParts.Effects);
        while (changes.Read(1 << 20) is ChangelogRead.Records { Items: var records })
        {
            foreach (StoredChange record in records)
            {
                switch (ChangeCodec.Read(record.Record).Changes)
                {
                    case [Change.Epoch begun] when begun.Begun == epoch:
                        return record.Revision - 1;
                    case [Change.Break jump] when jump.Begun == epoch:
                        return jump.Previous;
                    case [Change.Release release] when release.Command.Epoch == epoch:
                        return release.Command.Before;
                }
            }
        }

        return null;
    }

    [LoggerMessage(LogLevel.Warning, "Epoch {Epoch} of site {Site:N} begins at revision {Revision} of the catalogue")]
    private partial void LogBegun(long epoch, Guid site, long revision);
}
