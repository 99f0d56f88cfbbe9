using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Witnesses;
using Regatta.Tables;
using AccessChanged = Regatta.Protocol.V1Ext.AccessChanged;

namespace Regatta.Server.Sites.LeaderSite;

/// <summary>
/// Lets administrators list and change the access rules and tokens in the catalogue. Refuses any change that would lock the caller out.
/// Methods that make a change return the catalogue's revision. Thread-safe.
/// </summary>
/// <param name="ownKeys">Returns the hashes of the keys in this node's certificates.</param>
internal sealed partial class AccessAdmin(
    TableCatalogue catalogue, AccessControl control, Authorizer access, SiteLeadership leadership, WriteGate gate, CallDeadlines deadlines,
    ServedTables served, SiteLease lease, LeaseRenewal renewal, TimeProvider time, Func<IEnumerable<string>> ownKeys)
{
    private const string RegisterAgain =
        "the nodes of this rule that version 1.0.0-rc.1 has registered are unlisted until they reach the leader site again";

    private static readonly ServerError Elsewhere =
        new(ErrorKind.FailedPrecondition,
            "this node is not at the leader site, so it cannot change access rules, tokens or sites; use a node of the leader site");

    private static readonly ServerError NoRule = ServerError.NotFound(
        "no access rule has exactly this identity or group, table pattern and key prefix; `regatta access list` shows all rules");

    public async Task<AccessChanged> GrantAsync(Call call, AccessRule rule)
    {
        access.AuthorizeAccessChange(call, rule.ToString());
        if (rule.Problem() is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (rule.Who == AccessRule.Everybody)
            access.ThrowIfOutlivesCaller(call, expires: null, "a rule for everybody");
        string[] notes = [];
        long revision = await ChangeAsync(
            policy =>
            {
                ThrowIfLockedOut([.. policy.Rules.Where(other => !IsSame(other, rule)), rule], call);
                AccessRule[] forFollowers = RulesForFollowers(policy, [AccessRecords.Put(rule)]);
                TxnOp[] unlisted = UnlistUnchecked(policy, rule);
                notes = [.. NotesOn(forFollowers), .. unlisted.Length > 0 ? [RegisterAgain] : Array.Empty<string>()];
                // When adding the first rule, delete the existing tokens. While there were no rules, anybody could create a token for any
                // name.
                TxnOp[] deletions = policy.IsOpen ? Deletions(policy, static _ => true, call) : [];
                return [AccessRecords.Put(rule), .. deletions, .. unlisted, .. forFollowers.Select(AccessRecords.Put)];
            },
            call);
        return new AccessChanged { Revision = (ulong)revision, Notes = { notes } };
    }

    public Task<long> RevokeAsync(Call call, AccessRule rule)
    {
        access.AuthorizeAccessChange(call, rule.ToString());
        return ChangeAsync(
            policy =>
            {
                if (!policy.Rules.Any(other => IsSame(other, rule)))
                    throw NoRule.ToException();
                ThrowIfLockedOut(policy.Rules.RemoveAll(other => IsSame(other, rule)), call);
                return [TableCatalogue.Delete(AccessRecords.KeyOf(rule))];
            },
            call);
    }

    public async Task<AccessPolicy> ListAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.SiteAdmin);
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.BarrierAsync(deadline);
        return Policy();
    }

    /// <summary>
    /// Revokes the tokens and rights that are already revoked in the calling site's catalogue. Changes nothing unless that site has the
    /// <c>promote</c> right.
    /// </summary>
    /// <remarks>
    /// After a forced promotion, this site might have missed some revocations. Without this call, they would be lost when the calling site
    /// replaces its catalogue with ours. See <see cref="Revocations"/>.
    /// </remarks>
    public async Task<RevokeResponse> RevokeAgainAsync(Call call, IReadOnlyCollection<Revocation> revocations)
    {
        access.AuthorizeSiteChange(call, AccessRights.Follow, $"{revocations.Count} revocations");
        bool isTrusted = access.Allows(call, RequiredAccess.OfSite(AccessRights.Promote));
        RevokeResponse reply = new();
        reply.Revision = (ulong)await ChangeAsync(
            policy =>
            {
                reply.HasNoRules = policy.IsOpen;
                TxnOp[] changes = Revocations.Repeat(revocations, catalogue.Group.Reader, policy);
                reply.Ignored = isTrusted ? 0 : (uint)changes.Length;
                return isTrusted ? changes : [];
            },
            call);
        return reply;
    }

    public void ThrowIfLockedOut(ImmutableArray<AccessRule> rules, Call call)
    {
        if (AccessPolicy.LockOut(rules, access.CallerOf(call)) is { } lockOut)
            throw lockOut.ToException();
    }

    /// <summary>
    /// During a planned promotion, refuses to restrict which tables the former leader site is allowed to store. That site would erase the
    /// other tables, and it might still hold the only copy of their last writes.
    /// </summary>
    private void ThrowIfHandoverIsAtRisk(AccessPolicy before, TxnOp[] changes)
    {
        if (catalogue.Epoch is not { Number: > 0, IsForced: false } epoch
            || catalogue.Read().Tables.FirstOrDefault(IsAwaited) is not { } awaited)
            return;
        AccessPolicy after = changes.Aggregate(before, AccessRecords.Apply);
        if (catalogue.SiteNodes().FirstOrDefault(node => node.Site == epoch.By && Loses(SitePlacements.IdentityOf(node))) is { } former)
        {
            string remedy = served.Snapshot.Faults.ContainsKey(awaited.Name)
                ? "This node cannot open the table to check for those writes: use another node, or delete the table if you do not need it"
                : "Wait until the promotion has finished, or give up the missing writes with `regatta site promote --force`";
            throw ServerError.Precondition(
                $"cannot yet limit which tables the former leader site '{former.SiteName}' may store: "
                    + "that site would erase its other tables, "
                    + $"and its last writes (for example, to table '{awaited.Name}') may not have reached this site; nothing was changed. "
                    + remedy).ToException();
        }

        bool IsAwaited(CatalogueTable listed) =>
            !leadership.HasCreated(listed.Number) && (served.Snapshot.Find(listed.Name) is not { } table || !leadership.HasBegun(table));

        bool Loses(Caller site) => after.LimitOf(site) is { } limit && !(before.LimitOf(site) is { } had && limit.Includes(had));
    }

    /// <summary>
    /// Returns operations that delete the node records of 1.0.0-rc.1 to which a rule would give the right <c>promote</c>. A relay may have
    /// invented them. Real nodes register again.
    /// </summary>
    private TxnOp[] UnlistUnchecked(AccessPolicy policy, AccessRule rule) => policy.IsOpen || !rule.Rights.HasFlag(AccessRights.Promote)
        ? []
        : [.. catalogue.AllSiteNodes()
            .Where(node => node is { IsChecked: false, Who: not null } && node.Site != leadership.Site
                && rule.Concerns(node.ProvenIdentity) && !policy.Grants(node.ProvenIdentity, AccessRights.Promote))
            .Select(static node => TableCatalogue.Delete(CatalogueKeys.SiteNode(node.Site, node.NodeId)))];

    private static bool IsSame(AccessRule one, AccessRule other) =>
        (one.Who, one.Tables, one.Prefix) == (other.Who, other.Tables, other.Prefix);

    private AccessPolicy Policy()
    {
        using ITableView view = catalogue.Group.Reader.OpenView();
        return AccessRecords.Read(view);
    }

    /// <summary>
    /// Changes the access rules or tokens in one transaction, and returns the catalogue's revision. Throws unless this is the leader site.
    /// </summary>
    /// <param name="changes">Computes the operations from the current rules and tokens. Called again after a concurrent change.</param>
    public async Task<long> ChangeAsync(Func<AccessPolicy, TxnOp[]> changes, Call call)
    {
        gate.ThrowIfHoldingWrites();
        if (!leadership.Leads)
            throw Elsewhere.ToException();
        using CallDeadline deadline = deadlines.Start(call);
        while (true)
        {
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
            // Read the version before the rules, so that a change in between makes the transaction fail.
            PointRead version = catalogue.Group.Reader.Get(AccessRecords.VersionKey, withValue: false);
            AccessPolicy policy = Policy();
            TxnOp[] wanted = changes(policy);
            if (wanted.Length == 0)
                return catalogue.Group.Reader.Revision;
            if (!call.IsFromSite)
                ThrowIfCredentialsAreAtRisk(policy, wanted, call);
            ThrowIfHandoverIsAtRisk(policy, wanted);
            ThrowIfLeaseIsAtRisk(policy, wanted);
            Compare unchanged = new(KeyRange.Single(AccessRecords.VersionKey), CompareOperator.Equal, CompareTarget.ModRevision, default,
                version.Found ? version.Header.ModRevision : 0);
            TxnCommand transaction = new(
                [unchanged], [new TxnOp.Put(AccessRecords.VersionKey, Array.Empty<byte>(), WantPrevious: false), .. wanted], []);
            ProposalOutcome outcome = await gate.ConfirmAsync(catalogue.Group.ProposeAsync(transaction, deadline.Token), deadline);
            if (outcome.Result is not TxnResult changed)
                throw Failures.Proposal(outcome, deadline);
            if (changed.Succeeded)
            {
                Renew();
                return changed.Revision;
            }
        }
    }

    /// <summary>
    /// Reloads the rules after a change. If that fails, the error tells the caller that the change was applied nevertheless.
    /// </summary>
    private void Renew()
    {
        try
        {
            control.Load();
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
