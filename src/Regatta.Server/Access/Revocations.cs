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
internal static class Revocations
{
    // The maximum number of revoked tokens and rules to report to a new leader site, so that they fit in one request. If there are more, we
    // send the newest, which that site is most likely to have missed.
    private const int Most = 10_000;

    /// <summary>
    /// Lists the revoked tokens and rights in a catalogue's changelog, so that they can be reported to a new leader site. The list can
    /// include revocations that the leader site has already applied.
    /// </summary>
    /// <exception cref="InvalidDataException">This version of Regatta cannot read one of the records.</exception>
    public static IEnumerable<Revocation> Of(ITableReader catalogue) => SurplusChanges.Read(catalogue, first: 1, catalogue.Revision)
        .Where(static change => change.Replaced != 0 && AccessRecords.IsRecord(change.Key.Span))
        .TakeLast(Most)
        .Select(change => Of(catalogue, change))
        .OfType<Revocation>()
        .Concat(OfKeys(catalogue));

    /// <summary>
    /// Returns the catalogue writes that apply another site's revocations at the leader site. Skips revocations that are already applied.
    /// </summary>
    public static TxnOp[] Repeat(IReadOnlyCollection<Revocation> revocations, ITableReader catalogue, AccessPolicy policy)
    {
        Revoked[] open = [.. revocations.Select(one => Find(one, catalogue)).OfType<Revoked>().DistinctBy(static one => one.Key)];
        // If the revocations would lock out every administrator, do not apply those that affect administrators. Mark them as pending
        // instead, so that an operator can decide.
        bool locksOut = LocksOut(open, policy);
        bool Waits(Revoked one) => locksOut && !one.IsExpiringToken && IsOfAdministrator(one.Record, policy);
        // A revoked key never waits: its owner keeps all rights, and needs only a new certificate. If this site has no rules yet, the other
        // site keeps its catalogue and reports again.
        IEnumerable<string> keys = policy.IsOpen
            ? []
            : revocations.Select(static one => AccessRecords.RevokedKeyIn(one.Key.Span) ?? "").Where(RevokedKeys.IsHash);
        return
        [
            .. open.Where(one => !(Waits(one) && one.Record.IsRevocationPending)).Select(one => Waits(one) ? one.Mark() : one.Apply()),
            .. keys.Except(policy.RevokedKeys).Select(AccessRecords.RevokeKey),
        ];
    }

    private static IEnumerable<Revocation> OfKeys(ITableReader catalogue)
    {
        using ITableView view = catalogue.OpenView();
        return AccessRecords.ReadRevokedKeys(view).Order(StringComparer.Ordinal)
            .Select(static hash => new Revocation { Key = ByteString.CopyFrom(AccessRecords.RevokeKey(hash).Key.Span) });
    }

    private static Revocation? Of(ITableReader catalogue, WatchEvent change)
    {
        PointRead now = catalogue.Get(change.Key.Span, withValue: true);
        AccessRecord? record = now.Found ? AccessRecords.Decode(change.Key.Span, now.Value.Span) : null;
        return record is TokenRecord or InvitationRecord ? null : new Revocation
        {
            Key = ByteString.CopyFrom(change.Key.Span),
            Revision = (ulong)change.Replaced,
            ChainHash = Chain(catalogue, change.Replaced),
            RemainingRights = (uint)((record as RuleRecord)?.Rights ?? AccessRights.None),
        };
    }

    private static ByteString Chain(ITableReader catalogue, long revision) =>
        WireBytes.Hash(catalogue.ReadChain(revision) is { Found: true } read ? read.Chain : null);

    /// <summary>Finds the access rule or token in this site's catalogue that a revocation applies to.</summary>
    /// <returns>Null if this site does not have the version that was revoked, or if the revocation removes no rights.</returns>
    private static Revoked? Find(Revocation revocation, ITableReader catalogue)
    {
        if (!AccessRecords.IsRecord(revocation.Key.Span) || catalogue.Get(revocation.Key.Span, withValue: true) is not { Found: true } read)
            return null;
        AccessRecord record = AccessRecords.Decode(revocation.Key.Span, read.Value.Span);
        long revision = (long)revocation.Revision;
        if (revision == 0 || (revision != read.Header.ModRevision && revision != record.Granted))
            return null;
        // A matching revision does not prove that this is the grant that the other site revoked. After diverging, each site might have made
        // its own grant at that revision. So also compare the hashes of their histories up to that revision.
        if (!revocation.ChainHash.IsEmpty && Chain(catalogue, revision) is { IsEmpty: false } chain && chain != revocation.ChainHash)
            return null;
        AccessRights remaining = (AccessRights)revocation.RemainingRights;
        if (record is RuleRecord rule && Implied(rule.Rights) == (Implied(rule.Rights) & Implied(remaining)))
            return null;
        // A revocation identifies a record by its mod revision, which changes when we rewrite the record. Save the original revision in
        // Granted, so that another site's revocation of the same record still matches.
        return new Revoked(
            revocation.Key, record with { Granted = record.Granted != 0 ? record.Granted : revision },
            record is RuleRecord reduced ? Implied(reduced.Rights) & Implied(remaining) : AccessRights.None);
    }

    private static AccessRights Implied(AccessRights rights) =>
        rights.HasFlag(AccessRights.Admin) ? rights | AccessRights.Read | AccessRights.Write | AccessRights.OfReleases : rights;

    /// <summary>
    /// Whether the revocations would leave no administrator. An administrator who has tokens counts only if a permanent one remains,
    /// because we cannot know whether they also have a certificate.
    /// </summary>
    private static bool LocksOut(Revoked[] open, AccessPolicy policy) => !policy.Rules.Any(rule => rule.IsFullAdmin
        && !open.Any(one => one.Record is RuleRecord revoked && revoked.Rule == rule && !one.Remaining.HasFlag(AccessRights.Admin))
        && (!policy.Tokens.Values.Contains(rule.Who)
            || open.Count(one => one is { Record: TokenRecord, IsExpiringToken: false } && one.Record.Who == rule.Who)
                < policy.PermanentAdminTokens().Count(token => token.Owner.Name == rule.Who)));

    private static bool IsOfAdministrator(AccessRecord record, AccessPolicy policy) =>
        record is RuleRecord rule ? rule.Rule.IsFullAdmin : policy.Rules.Any(other => other.IsFullAdmin && other.Who == record.Who);

    /// <summary>An access rule or token that is still stored here, although another site has revoked it.</summary>
    /// <param name="Remaining">The rights that a rule keeps. If there are none, the record is deleted.</param>
    private sealed record Revoked(ByteString Key, AccessRecord Record, AccessRights Remaining)
    {
        public bool IsExpiringToken => Record is TokenRecord && !StoredToken.IsPermanent(Key.Span);

        public TxnOp Apply() => Record is RuleRecord rule && Remaining != AccessRights.None
            ? Put(rule with { Rights = Remaining, IsRevocationPending = false })
            : new TxnOp.DeleteRange(KeyRange.Single(Key.Memory), WantPrevious: false, WantCount: false);

        public TxnOp.Put Mark() => Put(Record with { IsRevocationPending = true });

        private TxnOp.Put Put(AccessRecord record) => new(Key.Memory, AccessRecords.Encode(record), WantPrevious: false);
    }
}
