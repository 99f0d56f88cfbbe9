using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Tables;

namespace Regatta.Server.Membership;

/// <summary>
/// Commits changes of the access rules and tokens at the leader site. Refuses a change that would lock the administrators out, or would
/// endanger a promotion or the site's lease. Thread-safe.
/// </summary>
/// <param name="getLocalKeyHashes">Returns the hashes of the keys in this node's certificates.</param>
internal sealed partial class AccessWriter(
    TableCatalogue catalogue, AccessPolicyCache policies, Authorizer access, SiteLeadership leadership, WriteGate gate,
    CallDeadlinePool deadlines, ServedTables served, WitnessLease lease, WitnessLeaseRenewer renewal,
    Func<IEnumerable<string>> getLocalKeyHashes)
{
    private static readonly ServerError NotLeaderSite =
        new(ErrorKind.FailedPrecondition,
            "this node is not at the leader site, so it cannot change access rules, tokens or sites; use a node of the leader site");

    /// <summary>
    /// Revokes the tokens and rights that are already revoked in the calling site's catalogue. Changes nothing unless that site has the
    /// <c>promote</c> right.
    /// </summary>
    /// <remarks>
    /// After a forced promotion, this site might have missed some revocations. Without this call, they would be lost when the calling site
    /// replaces its catalogue with ours. See <see cref="RevocationReplay"/>.
    /// </remarks>
    public async Task<RevokeResponse> ReplayRevocationsAsync(Call call, IReadOnlyCollection<Revocation> revocations)
    {
        access.AuthorizeChangeByRemoteSite(call, AccessRights.Follow, $"{revocations.Count} revocations");
        bool isTrusted = access.Allows(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        RevokeResponse reply = new();
        reply.Revision = (ulong)await ChangeAsync(
            policy =>
            {
                reply.HasNoRules = policy.IsUnrestricted;
                TxnOp[] changes = RevocationReplay.BuildReplayOps(revocations, catalogue.Group.Reader, policy);
                reply.Ignored = isTrusted ? 0 : (uint)changes.Length;
                return isTrusted ? changes : [];
            },
            call);
        return reply;
    }

    public void ThrowIfLockedOut(ImmutableArray<AccessRule> rules, Call call)
    {
        if (AccessPolicy.CheckAdminLockout(rules, access.GetCaller(call)) is { } lockOut)
            throw lockOut.ToException();
    }

    /// <summary>
    /// During a planned promotion, refuses to restrict which tables the former leader site is allowed to store. That site would erase the
    /// other tables, and it might still hold the only copy of their last writes.
    /// </summary>
    private void ThrowIfHandoverIsAtRisk(AccessPolicy before, TxnOp[] changes)
    {
        if (catalogue.Epoch is not { Number: > 0, IsForced: false } epoch
            || catalogue.Read().Tables.FirstOrDefault(IsHandoverPending) is not { } pending)
            return;
        AccessPolicy after = AccessRecords.Apply(before, changes);
        if (catalogue.ReadNodesOfAllSites()
            .FirstOrDefault(node => node.Site == epoch.PromotedBy && LosesTables(SitePlacements.IdentityOf(node))) is { } former)
        {
            string remedy = served.Snapshot.Faults.ContainsKey(pending.Name)
                ? "This node cannot open the table to check for those writes: use another node, or delete the table if you do not need it"
                : "Wait until the promotion has finished, or give up the missing writes with `regatta site promote --force`";
            throw ServerError.FailedPrecondition(
                $"cannot yet limit which tables the former leader site '{former.SiteName}' may store: "
                    + "that site would erase its other tables, "
                    + $"and its last writes (for example, to table '{pending.Name}') may not have reached this site; nothing was changed. "
                    + remedy).ToException();
        }

        bool IsHandoverPending(CatalogueTable entry) =>
            !leadership.HasCreatedTable(entry.IncarnationNumber)
            && (served.Snapshot.Find(entry.Name) is not { } table || !leadership.HasEnteredEpoch(table));

        bool LosesTables(Caller site) =>
            after.FindPlacement(site) is { } limit && !(before.FindPlacement(site) is { } oldLimit && limit.Includes(oldLimit));
    }

    public AccessPolicy ReadPolicy()
    {
        using ITableView view = catalogue.Group.Reader.OpenView();
        return AccessRecords.Read(view);
    }

    /// <summary>
    /// Changes the access rules or tokens in one transaction, and returns the catalogue's revision. Throws unless this is the leader site.
    /// </summary>
    /// <param name="planChanges">Computes the operations from the current rules and tokens. Called again after a concurrent change.</param>
    public async Task<long> ChangeAsync(Func<AccessPolicy, TxnOp[]> planChanges, Call call, bool isDryRun = false)
    {
        gate.ThrowIfHoldingWrites();
        if (!leadership.IsLeaderSite)
            throw NotLeaderSite.ToException();
        using CallDeadline deadline = deadlines.Start(call);
        while (true)
        {
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
            // Read the version before the rules, so that a change in between makes the transaction fail.
            PointReadResult version = catalogue.Group.Reader.Get(AccessRecords.RulesVersionKey, withValue: false);
            AccessPolicy policy = ReadPolicy();
            TxnOp[] ops = planChanges(policy);
            if (ops.Length == 0)
                return catalogue.Group.Reader.Revision;
            if (!call.IsFromSite)
                ThrowIfLockoutRisk(policy, ops, call);
            ThrowIfHandoverIsAtRisk(policy, ops);
            ThrowIfLeaseIsAtRisk(policy, ops);
            if (isDryRun)
                return catalogue.Group.Reader.Revision;
            Compare unchanged =
                TableCatalogue.ModRevisionEquals(AccessRecords.RulesVersionKey, version.Found ? version.Header.ModRevision : 0);
            TxnCommand transaction = new(
                [unchanged], [new TxnOp.Put(AccessRecords.RulesVersionKey, Array.Empty<byte>(), WantPrevious: false), .. ops], []);
            ProposalOutcome outcome =
                await gate.AwaitAndConfirmWitnessLeaseAsync(catalogue.Group.ProposeAsync(transaction, deadline.Token), deadline);
            TxnResult result = outcome.ResultOrThrow<TxnResult>(deadline);
            if (result.Succeeded)
            {
                ReloadPolicy();
                return result.Revision;
            }
        }
    }

    /// <summary>If this fails, the error tells the caller that the change was applied nevertheless.</summary>
    private void ReloadPolicy()
    {
        try
        {
            policies.Load();
        }
        catch (TableClosedException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                "the change was applied, but this node could not reload the access rules afterwards; do not repeat the change",
                WriteOutcome.Applied);
        }
    }
}
