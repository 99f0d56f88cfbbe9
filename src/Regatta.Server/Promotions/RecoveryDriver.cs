using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using SiteEpoch = Regatta.Core.SiteEpoch;

namespace Regatta.Server.Promotions;

/// <summary>Performs the phases that <see cref="RecoveryState"/> asks for, one recovery at a time. Thread-safe.</summary>
internal sealed partial class RecoveryDriver(
    WriteGate gate, PromotionChecks checks, PromotionCatchUp catchUp, PromotionCampaign campaign, ITakeover takeover,
    CatalogueEpochWriter writer, HistoryBreakProposer breaks, EpochGossip gossip, PromotionConsent consent, ILogger<RecoveryDriver> logger)
{
    private SemaphoreSlim Mutex { get; } = new(1);

    /// <summary>Applies an event, and runs the recovery that it begins, if any. The tables might not have their markers yet.</summary>
    /// <param name="getEvent">Called once no other recovery runs.</param>
    /// <returns>Each table's revision after the catch-up, and the former leader site's last known one.</returns>
    /// <exception cref="ServerException">A phase has failed. The recovery can be repeated.</exception>
    public async Task<PromoteResponse> RunAsync(Func<RecoveryEvent> getEvent, PromoteRequest request, CallDeadline deadline)
    {
        bool wasPromotingItself = gate.StartupBlock is WriteBlockReason.Recovering { Cause: RecoveryCause.RebuiltSite };
        using SemaphoreScope held = await Mutex.EnterAsync(deadline.Token);
        Attempt attempt = new(request, deadline);
        try
        {
            // The automatic recovery has done what the operator asks for.
            if (wasPromotingItself && gate.HasPassedStartup)
                return attempt.Response;
            for (gate.Apply(getEvent()); gate.Recovery is { Phase: not RecoveryPhase.Idle } state;)
            {
                LogPhase(state.Cause, state.Phase);
                await PerformAsync(state, attempt);
                gate.Apply(new RecoveryEvent.PhaseCompleted(NeedsVotes(request)));
            }

            return attempt.Response;
        }
        catch (Exception e)
        {
            bool hasPausedWrites = gate.Recovery is
            { Cause: RecoveryCause.GoTakeover, Phase: RecoveryPhase.DrainGoRegatta or RecoveryPhase.CommitEpoch };
            gate.Apply(new RecoveryEvent.PhaseFailed(e.Message));
            await attempt.EndReservationAsync();
            if (hasPausedWrites)
                await takeover.ResumeForwardingWritesAsync();
            throw;
        }
    }

    private bool NeedsVotes(PromoteRequest request) => campaign.HasWitnesses && !request.WithoutWitnesses;

    private async Task PerformAsync(RecoveryState state, Attempt attempt)
    {
        (PromoteRequest request, CallDeadline deadline) = attempt;
        switch (state.Phase)
        {
            case RecoveryPhase.Validate:
                await catchUp.ReadBarrierOnAllTablesAsync(deadline);
                checks.ThrowUnlessEligible(state.Cause);
                breaks.ValidateBump(request.BumpRevision);
                break;
            case RecoveryPhase.DrainGoRegatta:
                attempt.DrainedRevisions = await takeover.DrainAsync(request, deadline.Token);
                break;
            case RecoveryPhase.CatchUp or RecoveryPhase.FinalCatchUp:
                attempt.CatchUp = await PromotionCommand.CompleteRefusalAsync(catchUp.RunAsync(request, deadline), request);
                breaks.ValidateBump(request.BumpRevision);
                break;
            case RecoveryPhase.ReserveLease:
                (attempt.Witnesses, SiteEpoch promised) = await campaign.QueryWitnessesAsync(deadline.Token);
                writer.ThrowIfMustYield(state, promised);
                consent.ThrowUnlessGiven(new PromotionPlan(), request, attempt.Witnesses);
                attempt.Reservation = await campaign.ReserveAsync(attempt.Witnesses, deadline.Token);
                break;
            case RecoveryPhase.RequestVotes:
                attempt.Epoch = writer.ChooseEpoch(state, attempt.Reservation);
                await campaign.RequestVotesAsync(attempt.Reservation!, attempt.Epoch.Value, deadline.Token);
                await attempt.EndReservationAsync();
                break;
            case RecoveryPhase.CommitEpoch:
                SiteEpoch epoch = attempt.Epoch ?? writer.ChooseEpoch(state, reservation: null);
                await writer.CommitForcedAsync(
                    epoch, (long)request.BumpRevision, attempt.CatchUp?.Floors, () => ChangesToCommitWithEpoch(epoch, state, attempt),
                    deadline);
                break;
            case RecoveryPhase.CommitFloors:
                breaks.ThrowIfClockIsWrong(bump: 0);
                await writer.CommitFloorsAsync(deadline);
                break;
            case RecoveryPhase.Announce:
                await AnnounceAsync(attempt);
                break;
        }
    }

    /// <summary>Returns the changes to commit with the epoch. Throws if replication has outdated what the earlier phases found.</summary>
    private IEnumerable<TableCommand> ChangesToCommitWithEpoch(SiteEpoch epoch, RecoveryState state, Attempt attempt)
    {
        writer.ThrowIfMustYield(state, rival: default);
        checks.ThrowUnlessEligible(state.Cause);
        consent.ThrowUnlessGiven(new PromotionPlan(), attempt.Request, attempt.Witnesses);
        if (state.Cause == RecoveryCause.GoTakeover)
            catchUp.ThrowIfTableWasAdded(attempt.DrainedRevisions.Keys.Select(static table => table.Incarnation.Number));
        if ((attempt.Request is { Force: true, WithoutWitnesses: true } ? new WitnessSet() : attempt.Witnesses) is { } witnesses)
            yield return PromotionCampaign.CreateWitnessesPut(witnesses, epoch);
        else if (campaign.HasWitnesses)
            throw PromotionCampaign.WitnessesChangedError.ToException();
        foreach (TableCommand change in attempt.CatchUp is { } result ? catchUp.ChangesForMissingTables(result) : [])
            yield return change;
    }

    private async Task AnnounceAsync(Attempt attempt)
    {
        (PromoteResponse response, CancellationToken token) = (attempt.Response, attempt.Deadline.Token);
        response.Tables.AddRange(await takeover.CreateRowsAsync(attempt.DrainedRevisions, token));
        foreach (PlannedTable table in attempt.CatchUp?.Plan.Tables ?? [])
        {
            if (table.Missing.Length > 0)
                LogGivenUp(table.Name);
            response.Tables.Add(
                new PromotedTable { Name = table.Name, Revision = table.BestRevision, FormerLeaderRevision = table.FormerLeaderRevision });
        }

        // Until a follower site hears of the epoch, it forwards its writes to the former leader site.
        Task followersTold = gossip.ExchangeAsync(attempt.CatchUp?.FollowerSiteAddresses ?? [], token);
        Task<IEnumerable<string>> unconfirmed = gossip.AnnounceAsync(attempt.CatchUp?.ClaimedLeaderSiteAddresses ?? [], token);
        await Task.WhenAll(followersTold, unconfirmed);
        response.UnconfirmedAddresses.AddRange(await unconfirmed);
    }

    [LoggerMessage(LogLevel.Debug, "Recovery ({Cause}) enters phase {Phase}")]
    private partial void LogPhase(RecoveryCause cause, RecoveryPhase phase);

    [LoggerMessage(LogLevel.Warning, "Table {Table} was given up in a forced promotion, because no site that answers has all of it")]
    private partial void LogGivenUp(string table);

    /// <summary>What the phases of one recovery pass on to later ones.</summary>
    private sealed record Attempt(PromoteRequest Request, CallDeadline Deadline)
    {
        public PromoteResponse Response { get; } = new();

        public Dictionary<ServedTable, long> DrainedRevisions { get; set; } = [];

        public CatchUpResult? CatchUp { get; set; }

        public WitnessSet? Witnesses { get; set; }

        public LeaseReservation? Reservation { get; set; }

        public SiteEpoch? Epoch { get; set; }

        public ValueTask EndReservationAsync()
        {
            (LeaseReservation? reservation, Reservation) = (Reservation, null);
            return reservation?.Poll.DisposeAsync() ?? ValueTask.CompletedTask;
        }
    }
}
