using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Promotions.Gossip;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Promotions;

/// <summary>
/// Answers <c>regatta site promote</c> with a <see cref="HandoverRequester"/>, or with a recovery (<see cref="RecoveryState"/>).
/// Thread-safe.
/// </summary>
internal sealed class SitePromoter(
    PromotionChecks checks, HandoverRequester handover, RecoveryDriver recovery, PromotionCatchUp catchUp, ITakeover takeover,
    PromotionCampaign candidacy, GossipScheduler rounds, Authorizer access, ServedTables served, NodeStallDetector progress,
    HistoryBreakProposer breaks, PromotionConsent consent, CallDeadlinePool deadlines)
{
    private SemaphoreSlim Mutex { get; } = new(1);

    /// <summary>Performs a dry run of a forced promotion or of a takeover.</summary>
    /// <exception cref="ServerException">This site cannot be promoted.</exception>
    public async Task<PromotionPlan> PlanAsync(Call call, PlanPromotionRequest request)
    {
        Admit(call, request.BumpRevision);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            RecoveryCause? cause = await checks.FindCauseAsync(request.FromGoRegatta, request.BumpRevision, deadline);
            if (cause is not null)
                breaks.ValidateBump(request.BumpRevision);
            switch (cause)
            {
                case RecoveryCause.GoTakeover:
                    return await takeover.PlanAsync([], deadline.Token);
                case RecoveryCause.ForcedPromotion:
                    return await PlanForcedAsync(ToForcedRequest(request), deadline.Token);
                default:
                    if (cause == RecoveryCause.Repromotion && !request.WithoutWitnesses)
                        await candidacy.CheckQuorumAsync(deadline.Token);
                    return new PromotionPlan
                    {
                        Leads = true,
                        Renews = cause == RecoveryCause.Repromotion,
                        UnconfirmedAddresses = { await rounds.ReannounceAsync(deadline.Token) },
                        Witnesses = { candidacy.WitnessNames },
                    };
            }
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError("the other sites did not all answer in time; nothing was changed");
        }
    }

    /// <summary>Makes this site the leader site. Completes when it accepts writes to all tables.</summary>
    /// <exception cref="ServerException">The call can be repeated. This site might still become the leader site.</exception>
    public async Task<PromoteResponse> PromoteAsync(Call call, PromoteRequest request)
    {
        Admit(call, request.BumpRevision);
        if (request is { Force: true, FromGoRegatta: true })
            throw ServerError.Invalid("cannot set both force and from_go_regatta: set from_go_regatta to take over from a running "
                + "Go Regatta leader site, or force if the leader site is lost").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            using SemaphoreScope held = await Mutex.EnterAsync(deadline.Token);
            PromoteResponse statusBefore;
            if (request.Force || request.FromGoRegatta)
                statusBefore = await RecoverAsync(request, deadline);
            else
                statusBefore = new PromoteResponse { Tables = { await handover.RequestAsync(request.SkipSites, deadline) } };
            return new PromoteResponse
            {
                Tables = { await checks.WaitForCompletionAsync(request.Force, statusBefore.Tables, deadline.Token) },
                UnconfirmedAddresses = { statusBefore.UnconfirmedAddresses },
            };
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(checks.DescribeProgress());
        }
    }

    private static PromoteRequest ToForcedRequest(PlanPromotionRequest request) => new()
    {
        Force = true,
        BumpRevision = request.BumpRevision,
        SkipSites = { request.SkipSites },
        TrustSites = { request.TrustSites },
        GiveUpTables = { request.GiveUpTables },
        WithoutWitnesses = request.WithoutWitnesses,
        OldLeaderStopped = request.OldLeaderStopped,
        AcceptLoss = request.AcceptLoss,
    };

    private async Task<PromotionPlan> PlanForcedAsync(PromoteRequest request, CancellationToken deadline)
    {
        Task<PromotionPlan> planning = PromotionCommand.CompleteRefusalAsync(catchUp.PlanAsync(request, deadline), request);
        Task<WitnessSet?> voters = request.WithoutWitnesses ? Task.FromResult<WitnessSet?>(null) : candidacy.CheckQuorumAsync(deadline);
        await Task.WhenAll(planning, voters);
        PromotionPlan plan = await planning;
        plan.Witnesses.AddRange(candidacy.WitnessNames);
        plan.Refusal = consent.FindRefusal(plan, request, await voters)?.Message ?? "";
        return plan;
    }

    private async Task<PromoteResponse> RecoverAsync(PromoteRequest request, CallDeadline deadline)
    {
        RecoveryCause? cause = await checks.FindCauseAsync(request.FromGoRegatta, request.BumpRevision, deadline);
        PromoteResponse response = new();
        if (cause is not null)
            response = await recovery.RunAsync(() => new RecoveryEvent.Requested(cause.Value), request, deadline);
        if (request.Force && cause != RecoveryCause.ForcedPromotion)
            response.UnconfirmedAddresses.AddRange(await rounds.ReannounceAsync(deadline.Token));
        return response;
    }

    private void Admit(Call call, ulong bump)
    {
        access.AuthorizeAccessChange(call, subject: null);
        access.CheckTablesToken(call);
        served.ThrowIfClosed();
        HistoryBreakProposer.ThrowIfBumpIsTooLarge(bump);
        if (progress.GetStallError(table: null) is not null)
            throw PromotionCatchUp.NoQuorumError.ToException();
    }
}
