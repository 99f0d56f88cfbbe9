using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>
/// Implements <c>regatta site witnesses</c>, which lists or changes the witnesses. A change is refused if the new witnesses would not vote
/// for the current leader site. Thread-safe.
/// </summary>
internal sealed class WitnessAdmin(
    Authorizer access, WitnessLease lease, WitnessLeaseRenewer renewal, WitnessReconfiguration changes, WitnessPollFactory polls,
    SiteLeadership leadership, WriteGate gate, EpochConflictTracker conflicts, TableCatalogue catalogue, CallDeadlinePool deadlines,
    TimeProvider time)
{
    // How long to wait for a new site's nodes to register. A site can appear in `site list` up to a second plus a round trip before the
    // catalogue has all its nodes.
    private static readonly TimeSpan RegistrationTimeout = TimeSpan.FromSeconds(3);

    /// <summary>Lists the witnesses, or changes them and waits until the change is complete. Safe to retry.</summary>
    public async Task<WitnessesResponse> ListOrChangeAsync(Call call, WitnessesRequest request)
    {
        using CallDeadline deadline = deadlines.Start(call);
        string[] names = [.. request.Sites.Distinct().Order(StringComparer.Ordinal)];
        bool isChange = names.Length > 0 || request.Off;
        if (isChange)
        {
            access.AuthorizeAccessChange(
                call, $"witnesses [{string.Join(", ", names).Abbreviate()}]{(request.DryRun ? " (dry run)" : "")}");
            access.CheckTablesToken(call);
        }
        else
        {
            access.Authorize(call, RequiredAccess.SiteAdmin);
        }

        try
        {
            WitnessesResponse reply = new();
            if (isChange)
                reply.Plan.AddRange(await ChangeAsync(names, request, deadline));
            if (!request.DryRun)
                reply.Witnesses.AddRange(await ListAsync(deadline.Token));
            reply.IsDeclined = lease.IsDeclined;
            reply.AwaitsLease = leadership.IsLeaderSite && !lease.IsValidFor(catalogue.Epoch);
            return reply;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            if (changes.PendingReason is { } reason)
                throw deadline.ExpiredError($"the change continues in the background, and waits for {reason}; check with `regatta status`");
            throw deadline.ExpiredError("not all witnesses have answered; repeat the command");
        }
    }

    private static ServerException RefusedError(string reason) =>
        ServerError.FailedPrecondition($"nothing was changed: {reason}").ToException();

    private static void ThrowUnlessStored(ProposalOutcome outcome, CallDeadline deadline)
    {
        if (outcome.Result is not TxnResult result)
            throw RaftErrors.FromProposal(outcome, deadline);
        if (!result.Succeeded)
            throw RefusedError("another change of witnesses happened at the same time; repeat the command");
    }

    private static string[] DescribePlan(string[] names)
    {
        if (names.Length == 0)
        {
            return
            [
                "there will be no witnesses: after a forced promotion, a leader site that is cut off will accept writes that are then lost",
                "so you must stop the leader site before a forced promotion, and confirm that with --old-leader-stopped",
            ];
        }

        return
        [
            $"the witnesses will be {string.Join(", ", names)}",
            $"the leader site will accept writes and global reads only while it reaches {(names.Length / 2) + 1} of them, itself included",
            "a forced promotion will need as many, and will stop the former leader site first",
            "forgotten or revoked sites, and earlier copies of disks, will not know of the witnesses: never promote them",
        ];
    }

    private async Task<IEnumerable<WitnessStatus>> ListAsync(CancellationToken cancellationToken)
    {
        if (lease.Witnesses is not { } set)
            return [];
        await using WitnessVotePoller poll = polls.Start(Kind.Query, set, leadership.LatestEpoch);
        await poll.WaitUntilAsync(() => poll.HasEveryNodeRepliedOrFailed, RoundTripTracker.MaxTimeout, cancellationToken);
        return [.. set.AllNames().Select(site => new WitnessStatus { Name = site, Problem = poll.ProblemOf(site) })];
    }

    /// <summary>A dry run only checks the request.</summary>
    /// <returns>Lines of text that tell the operator what effects the change has.</returns>
    private async Task<string[]> ChangeAsync(string[] names, WitnessesRequest request, CallDeadline deadline)
    {
        if (request.Off && names.Length > 0)
            throw ServerError.Invalid("--off cannot be combined with a list of sites").ToException();
        if (!request.Off && names.Length is not (3 or 5))
            throw ServerError.Invalid($"name three or five different sites as witnesses, not {names.Length}").ToException();
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (!leadership.IsLeaderSite)
            throw RefusedError("this site cannot change the witnesses: run the command at the leader site");
        gate.ThrowIfHoldingWrites();
        (WitnessSet Set, long ModRevision) current = lease.StoredWitnesses;
        bool isNew = !current.Set.Sites.Names().SequenceEqual(names);
        // Allow only one change at a time. However, witnesses may be turned off while they are first being set up, because the setup could
        // wait forever for a site that is down.
        bool cancelsSetup = request.Off && current.Set.Former.Count == 0;
        if (isNew && current.Set.IsChanging && !cancelsSetup)
            throw RefusedError($"another change of witnesses is under way, and waits for {changes.PendingReason}");
        Witness[] sites = [];
        if (isNew && names.Length > 0)
            sites = await WaitForVotersAsync(current.Set, names, deadline.Token);
        if (request.DryRun)
            return DescribePlan(names);
        if (isNew)
            await BeginAsync(current, sites, deadline);
        else if (request.Off && lease.Witnesses is null && !lease.IsDeclined)
            ThrowUnlessStored(await changes.DeclineAsync(current, deadline.Token), deadline);

        await ChangeWaiter.WaitUntilAsync(
            next =>
            {
                next.Register(catalogue.Group);
                next.Register(leadership.Changed);
                return !lease.StoredWitnesses.Set.IsChanging || !leadership.IsLeaderSite;
            },
            time, deadline.Token);
        if (lease.StoredWitnesses.Set is { IsChanging: false } final && final.Sites.Names().SequenceEqual(names))
            return DescribePlan(names);
        string message = leadership.IsLeaderSite
            ? "another change of witnesses may have replaced yours; check `regatta site witnesses`, and repeat the command if needed"
            : "this site stopped being the leader site, so your change of witnesses may not have taken effect; "
                + "repeat the command at the leader site";
        throw new ServerException(ErrorKind.Unknown, message);
    }

    private async Task BeginAsync((WitnessSet Set, long ModRevision) current, Witness[] sites, CallDeadline deadline)
    {
        if (lease.Witnesses is not null)
        {
            await ChangeWaiter.WaitUntilAsync(
                next =>
                {
                    next.Register(renewal.CurrentPoll?.Changed ?? leadership.Changed);
                    return renewal.CurrentPoll is { QuorumTimestamps: not null };
                },
                time, deadline.Token);
        }

        ThrowUnlessStored(await changes.BeginAsync(current, sites, deadline.Token), deadline);
    }

    private async Task<Witness[]> WaitForVotersAsync(WitnessSet current, string[] names, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(RegistrationTimeout, time, cancellationToken);
        while (true)
        {
            CatalogueVersion version = catalogue.Version;
            try
            {
                return await ResolveVotersAsync(current, names, cancellationToken);
            }
            catch (ServerException) when (!limit.Token.IsCancellationRequested)
            {
                if (!await catalogue.TryWaitForChangeAsync(version, limit.Token))
                    throw;
            }
        }
    }

    /// <summary>
    /// Returns the voting nodes of each named site. Throws if a site cannot be a witness, does not answer, or would not vote for this
    /// leader site.
    /// </summary>
    private async Task<Witness[]> ResolveVotersAsync(WitnessSet current, string[] names, CancellationToken cancellationToken)
    {
        SiteNodeRecord[] nodes = polls.PromotableNodesOf(names);
        if (names.Except(nodes.Select(static node => node.Name)).FirstOrDefault() is { } ineligible)
        {
            bool isKnown = catalogue.AllSiteNodes().Any(node => node.Name == ineligible);
            if (isKnown)
                throw RefusedError(
                    $"site '{ineligible}' cannot be a witness: a witness needs the right 'promote' and an address (replication.address)");
            throw RefusedError(
                $"there is no site '{ineligible}', or it is new and has not registered its address yet: check its name or ID in "
                    + "`regatta site list`, and try again");
        }

        if (!nodes.Any(node => node.Site == leadership.SiteId))
            throw RefusedError("the leader site must be one of the witnesses");

        VoteRequest query = polls.CreateRequest(Kind.Query, changes.WithNextVersion(current, current), catalogue.Epoch);
        await using WitnessVotePoller poll = polls.Start(query, current.Sites.Count == 0 ? polls.PromotableNodes() : nodes);
        await poll.WaitUntilAsync(() => poll.HasEveryNodeRepliedOrFailed, RoundTripTracker.MaxTimeout, cancellationToken);
        if (poll.Nodes.Select(static node => node.Name).Except(names).FirstOrDefault(site => poll.ResponsesOf(site) is []) is { } silent)
        {
            throw RefusedError(
                $"site {silent} does not answer, and must learn of the witnesses so that it cannot be promoted without their consent. "
                + $"Start site {silent}, or if it is gone for good, run `regatta site forget`");
        }

        if (names.SelectMany(poll.ResponsesOf).FirstOrDefault(static vote => vote.Refusal.Length > 0) is { } refusing)
        {
            string conflict =
                $"site {refusing.Node.SiteName} would not vote for this leader site as a witness, because {refusing.Refusal}: "
                + $"unless another site leads now, {EpochConflictTracker.Advice}";
            conflicts.Record(conflict, poll.PromisedEpoch.Number);
            throw RefusedError(conflict);
        }

        return [.. names.Select(name => poll.GetWitnessWithVoterIds(name) ?? throw RefusedError(
            $"not all nodes of site {name} answer, so it cannot become a witness: check `regatta status`, "
            + "and that the leader site has the rights 'follow' and 'promote'"
            + (poll.FailureOf(name) is { } failure ? $"; {failure}" : "")))];
    }
}
