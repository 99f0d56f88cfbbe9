using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication.Watch;

namespace Regatta.Server.Access;

/// <summary>
/// Carries revocations of tokens and rights over a forced promotion. A site that has to give up changes of its catalogue lists the versions
/// of records that it has replaced or deleted. The leader site repeats that for the versions that it still has. A record that was granted
/// again is another version, and stays. No side effects.
/// </summary>
internal static class Revocations
{
    // Maximum number of revocations, so that they fit into one request. The leader site is most likely to lack the newest ones.
    private const int Most = 10_000;

    /// <summary>The revocations in a catalogue's changelog, whether or not the leader site has them.</summary>
    /// <exception cref="InvalidDataException">This version cannot read a record.</exception>
    public static IEnumerable<Revocation> Of(ITableReader catalogue) => SurplusChanges.Read(catalogue, first: 1, catalogue.Revision)
        .Where(static change => change.Replaced != 0 && AccessRecords.IsRecord(change.Key.Span))
        .TakeLast(Most)
        .Select(change => Of(catalogue, change))
        .OfType<Revocation>();

    /// <summary>At the leader site: the changes of the catalogue that repeat another site's revocations. Empty the second time.</summary>
    public static TxnOp[] Repeat(IEnumerable<Revocation> revocations, ITableReader catalogue, AccessPolicy policy)
    {
        Revoked[] open = [.. revocations.Select(one => Find(one, catalogue)).OfType<Revoked>().DistinctBy(static one => one.Key)];
        // If no administrator would remain, mark all their revocations as pending: an operator must decide who stays.
        bool locksOut = LocksOut(open, policy);
        bool Waits(Revoked one) => locksOut && IsOfAdministrator(one.Record, policy);
        return [.. open.Where(one => !(Waits(one) && one.Record.IsRevocationPending)).Select(one => Waits(one) ? one.Mark() : one.Apply())];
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

    /// <returns>Null: this site does not have that version, or the revocation takes nothing from it.</returns>
    private static Revoked? Find(Revocation revocation, ITableReader catalogue)
    {
        if (!AccessRecords.IsRecord(revocation.Key.Span) || catalogue.Get(revocation.Key.Span, withValue: true) is not { Found: true } read)
            return null;
        AccessRecord record = AccessRecords.Decode(revocation.Key.Span, read.Value.Span);
        long revision = (long)revocation.Revision;
        if (revision == 0 || (revision != read.Header.ModRevision && revision != record.Granted))
            return null;
        // Both sites may have granted the same rule at the same revision, after their histories parted.
        if (!revocation.ChainHash.IsEmpty && Chain(catalogue, revision) is { IsEmpty: false } chain && chain != revocation.ChainHash)
            return null;
        AccessRights remaining = (AccessRights)revocation.RemainingRights;
        if (record is RuleRecord rule && Implied(rule.Rights) == (Implied(rule.Rights) & Implied(remaining)))
            return null;
        // A third site may know of a later revocation of the same version.
        return new Revoked(
            revocation.Key, record with { Granted = record.Granted != 0 ? record.Granted : revision },
            record is RuleRecord reduced ? Implied(reduced.Rights) & Implied(remaining) : AccessRights.None);
    }

    private static AccessRights Implied(AccessRights rights) =>
        rights.HasFlag(AccessRights.Admin) ? rights | AccessRights.Read | AccessRights.Write : rights;

    /// <summary>
    /// Whether the revocations would leave no administrator. One who loses the last token counts as removed, because it is unknown whether
    /// they have a certificate.
    /// </summary>
    private static bool LocksOut(Revoked[] open, AccessPolicy policy) => !policy.Rules.Any(rule => rule.IsFullAdmin
        && !open.Any(one => one.Record is RuleRecord revoked && revoked.Rule == rule && !one.Remaining.HasFlag(AccessRights.Admin))
        && (open.Count(one => one.Record is TokenRecord && one.Record.Who == rule.Who) is var lost
            && (lost == 0 || lost < policy.Tokens.Values.Count(owner => owner == rule.Who))));

    private static bool IsOfAdministrator(AccessRecord record, AccessPolicy policy) =>
        record is RuleRecord rule ? rule.Rule.IsFullAdmin : policy.Rules.Any(other => other.IsFullAdmin && other.Who == record.Who);

    /// <summary>A record of this site that another site has revoked.</summary>
    /// <param name="Remaining">The rights that a rule keeps; none: the record is to be deleted.</param>
    private sealed record Revoked(ByteString Key, AccessRecord Record, AccessRights Remaining)
    {
        public TxnOp Apply() => Record is RuleRecord rule && Remaining != AccessRights.None
            ? Put(rule with { Rights = Remaining, IsRevocationPending = false })
            : new TxnOp.DeleteRange(KeyRange.Single(Key.Memory), WantPrevious: false, WantCount: false);

        public TxnOp.Put Mark() => Put(Record with { IsRevocationPending = true });

        private TxnOp.Put Put(AccessRecord record) => new(Key.Memory, AccessRecords.Encode(record), WantPrevious: false);
    }
}
