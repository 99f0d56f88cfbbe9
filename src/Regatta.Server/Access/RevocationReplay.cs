using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Server.Events;

namespace Regatta.Server.Access;

/// <summary>Ensures that revoked tokens and rights stay revoked after a forced promotion. The methods have no side effects.</summary>
/// <remarks>
/// The new leader site might have missed recent revocations. So a site that must discard catalogue changes reports the rules and tokens
/// that it had revoked, and the new leader site revokes them again. Each report names the exact version of the record, so access that was
/// granted again later is not affected.
/// </remarks>
internal static class RevocationReplay
{
    // The maximum number of revoked tokens and rules to report to a new leader site, so that they fit in one request. If there are more, we
    // send the newest, which that site is most likely to have missed.
    private const int MaxRevocationsPerRequest = 10_000;

    /// <summary>
    /// Lists the revoked tokens and rights in a catalogue's changelog, so that they can be reported to a new leader site. The list can
    /// include revocations that the leader site has already applied.
    /// </summary>
    /// <exception cref="InvalidDataException">This version of Regatta cannot read one of the records.</exception>
    public static IEnumerable<Revocation> ReadAll(ITableReader catalogue) =>
        DiscardedWriteReader.Read(catalogue, first: 1, catalogue.Revision)
            .Where(static change => change.PreviousModRevision != 0 && AccessRecords.IsRuleOrTokenKey(change.Key.Span))
            .TakeLast(MaxRevocationsPerRequest)
            .Select(change => FromChange(catalogue, change))
            .OfType<Revocation>()
            .Concat(ReadKeyRevocations(catalogue));

    /// <summary>
    /// Returns the catalogue writes that apply another site's revocations at the leader site. Skips revocations that are already applied.
    /// </summary>
    public static TxnOp[] BuildReplayOps(IReadOnlyCollection<Revocation> revocations, ITableReader catalogue, AccessPolicy policy)
    {
        RevokedGrant[] unapplied = [.. revocations.Select(revocation => Find(revocation, catalogue)).OfType<RevokedGrant>()
            .DistinctBy(static revocation => revocation.Key)];
        // If the revocations would lock out every administrator, do not apply those that affect administrators. Mark them as pending
        // instead, so that an operator can decide.
        bool locksOut = LocksOut(unapplied, policy);
        bool IsDeferred(RevokedGrant grant) => locksOut && !grant.IsExpiringToken && BelongsToAdmin(grant.Record, policy);
        // A revoked key never waits: its owner keeps all rights, and needs only a new certificate. If this site has no rules yet, the other
        // site keeps its catalogue and reports again.
        IEnumerable<string> keys = policy.IsUnrestricted ? [] : RevokedKeyHashesIn(revocations);
        return
        [
            .. unapplied.Where(grant => !(IsDeferred(grant) && grant.Record.IsRevocationPending))
                .Select(grant => IsDeferred(grant) ? grant.MarkPending() : grant.ToRevokeOp()),
            .. keys.Except(policy.RevokedKeyHashes).Select(AccessRecords.RevokeKeyOp),
        ];
    }

    private static IEnumerable<Revocation> ReadKeyRevocations(ITableReader catalogue)
    {
        using ITableView view = catalogue.OpenView();
        return AccessRecords.ReadRevokedKeys(view).Order(StringComparer.Ordinal)
            .Select(static hash => new Revocation { Key = ByteString.CopyFrom(AccessRecords.RevokeKeyOp(hash).Key.Span) });
    }

    private static Revocation? FromChange(ITableReader catalogue, WatchEvent change)
    {
        PointReadResult current = catalogue.Get(change.Key.Span, withValue: true);
        AccessRecord? record = current.Found ? AccessRecords.Decode(change.Key.Span, current.Value.Span) : null;
        if (record is TokenRecord or InvitationRecord)
            return null;
        return new Revocation
        {
            Key = ByteString.CopyFrom(change.Key.Span),
            Revision = (ulong)change.PreviousModRevision,
            ChainHash = ReadChainHash(catalogue, change.PreviousModRevision),
            RemainingRights = (uint)((record as RuleRecord)?.Rights ?? AccessRights.None),
        };
    }

    private static ByteString ReadChainHash(ITableReader catalogue, long revision) =>
        WireBytes.EncodeHash(catalogue.ReadChainHash(revision) is { Found: true } read ? read.Chain : null);

    /// <returns>Null if this site does not have the version that was revoked, or if the revocation removes no rights.</returns>
    private static RevokedGrant? Find(Revocation revocation, ITableReader catalogue)
    {
        if (!AccessRecords.IsRuleOrTokenKey(revocation.Key.Span)
            || catalogue.Get(revocation.Key.Span, withValue: true) is not { Found: true } read)
            return null;
        AccessRecord record = AccessRecords.Decode(revocation.Key.Span, read.Value.Span);
        long revision = (long)revocation.Revision;
        if (revision == 0 || (revision != read.Header.ModRevision && revision != record.Granted))
            return null;
        // A matching revision does not prove that this is the grant that the other site revoked. After diverging, each site might have made
        // its own grant at that revision. So also compare the hashes of their histories up to that revision.
        if (!revocation.ChainHash.IsEmpty && ReadChainHash(catalogue, revision) is { IsEmpty: false } chain
            && chain != revocation.ChainHash)
            return null;
        AccessRights remaining = (AccessRights)revocation.RemainingRights;
        if (record is RuleRecord rule && WithImpliedRights(rule.Rights) == (WithImpliedRights(rule.Rights) & WithImpliedRights(remaining)))
            return null;
        // A revocation identifies a record by its mod revision, which changes when we rewrite the record. Save the original revision in
        // Granted, so that another site's revocation of the same record still matches.
        return new RevokedGrant(
            revocation.Key, record with { Granted = record.Granted != 0 ? record.Granted : revision },
            record is RuleRecord reduced ? WithImpliedRights(reduced.Rights) & WithImpliedRights(remaining) : AccessRights.None);
    }

    private static AccessRights WithImpliedRights(AccessRights rights) =>
        rights.HasFlag(AccessRights.Admin) ? rights | AccessRights.Read | AccessRights.Write | AccessRights.OfReleases : rights;

    private static IEnumerable<string> RevokedKeyHashesIn(IEnumerable<Revocation> revocations) => revocations
        .Select(static revocation => AccessRecords.ParseRevokedKeyHash(revocation.Key.Span) ?? "")
        .Where(RevokedKeyStore.IsHash);

    /// <summary>
    /// Whether the revocations would leave no administrator. An administrator who has tokens counts only if a permanent one remains,
    /// because we cannot know whether they also have a certificate.
    /// </summary>
    private static bool LocksOut(RevokedGrant[] unapplied, AccessPolicy policy)
    {
        return !policy.Rules.Any(rule => rule.IsFullAdmin && !LosesAdminRight(rule) && KeepsCredential(rule.Principal));

        bool LosesAdminRight(AccessRule rule) => unapplied.Any(
            grant => grant.Record is RuleRecord revoked && revoked.Rule == rule && !grant.RemainingRights.HasFlag(AccessRights.Admin));

        bool KeepsCredential(string admin)
        {
            bool hasTokens = policy.OwnersByTokenId.Values.Contains(admin);
            if (!hasTokens)
                return true;
            int permanentTokens = policy.PermanentAdminTokens().Count(token => token.Owner.Name == admin);
            int revokedPermanentTokens =
                unapplied.Count(grant => grant is { Record: TokenRecord, IsExpiringToken: false } && grant.Record.Who == admin);
            return revokedPermanentTokens < permanentTokens;
        }
    }

    private static bool BelongsToAdmin(AccessRecord record, AccessPolicy policy) =>
        record is RuleRecord rule ? rule.Rule.IsFullAdmin : policy.Rules.Any(other => other.IsFullAdmin && other.Principal == record.Who);

    /// <summary>An access rule or token that is still stored here, although another site has revoked it.</summary>
    /// <param name="RemainingRights">The rights that a rule keeps. If there are none, the record is deleted.</param>
    private sealed record RevokedGrant(ByteString Key, AccessRecord Record, AccessRights RemainingRights)
    {
        public bool IsExpiringToken => Record is TokenRecord && !StoredToken.IsPermanent(Key.Span);

        public TxnOp ToRevokeOp()
        {
            if (Record is RuleRecord rule && RemainingRights != AccessRights.None)
                return Put(rule with { Rights = RemainingRights, IsRevocationPending = false });
            return new TxnOp.DeleteRange(KeyRange.Single(Key.Memory), WantPrevious: false, WantCount: false);
        }

        public TxnOp.Put MarkPending() => Put(Record with { IsRevocationPending = true });

        private TxnOp.Put Put(AccessRecord record) => new(Key.Memory, AccessRecords.Encode(record), WantPrevious: false);
    }
}
