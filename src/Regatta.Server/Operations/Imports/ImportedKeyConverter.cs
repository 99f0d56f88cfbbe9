using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Kv.Leases;

namespace Regatta.Server.Operations.Imports;

/// <summary>Validates the keys that an import sends, and converts them to records and commands. Pure.</summary>
internal static class ImportedKeyConverter
{
    /// <exception cref="ServerException">The key's metadata is inconsistent, or the key or value exceeds a size limit.</exception>
    public static ImportedRecord ToRecord(ImportedKey key, long revision, Limits limits)
    {
        KeyValue kv = Validate(key, limits);
        // The first write has revision 2 in etcd, but 1 in a table of Regatta, which can be the source too.
        if (kv.Version < 1 || kv.CreateRevision < 1 || kv.CreateRevision > kv.ModRevision || kv.ModRevision > revision)
            throw Invalid(
                $"a key has inconsistent metadata: version {kv.Version}, "
                    + $"create_revision {kv.CreateRevision} and mod_revision {kv.ModRevision}, in an import at revision {revision}");
        RecordHeader header = new(kv.CreateRevision, kv.ModRevision, kv.Version) { LeaseId = kv.Lease };
        return new ImportedRecord(new KeyRecord(kv.Key.Memory, header, kv.Value.Memory), key.LeaseTtlSeconds);
    }

    /// <summary>Makes one command per revision. The table computes the keys' versions and create revisions itself.</summary>
    /// <exception cref="ServerException">
    /// There are no changes, their revisions are not consecutive, or a key or value exceeds a size limit.
    /// </exception>
    public static ReplicatedBatch ToBatch(Incarnation incarnation, IReadOnlyList<ImportedKey> changes, Limits limits)
    {
        if (changes.Count == 0
            || Validate(changes[0], limits).ModRevision is not (> 1 and < HistoryBreak.MaxRequestedRevision and var first))
            throw Invalid("a batch must contain at least one change, and its revisions must be above 1");
        List<ImmutableArray<TxnOp>.Builder> revisions = [];
        foreach (ImportedKey change in changes)
        {
            KeyValue kv = Validate(change, limits);
            if (kv.ModRevision == first + revisions.Count)
                revisions.Add(ImmutableArray.CreateBuilder<TxnOp>(1));
            else if (kv.ModRevision != first + revisions.Count - 1)
                throw Invalid(
                    $"revisions must be consecutive, but revision {kv.ModRevision} follows revision {first + revisions.Count - 1}");
            revisions[^1].Add(ToOp(kv, change.LeaseTtlSeconds));
        }

        return new ReplicatedBatch(incarnation, first - 1, [.. revisions.Select(static ops => new TxnCommand([], ops.ToImmutable(), []))]);
    }

    private static TxnOp ToOp(KeyValue kv, long leaseTtlSeconds)
    {
        if (kv.Version == 0)
            return new TxnOp.DeleteRange(KeyRange.Single(kv.Key.Memory), WantPrevious: false, WantCount: false);
        return new TxnOp.Put(kv.Key.Memory, kv.Value.Memory, WantPrevious: false) { LeaseId = kv.Lease, LeaseTtl = leaseTtlSeconds };
    }

    public static bool IsValidTtl(long seconds) => seconds is > 0 and <= LeaseOperations.MaxTtlSeconds;

    private static KeyValue Validate(ImportedKey key, Limits limits) => key.Kv switch
    {
        null or { Key.IsEmpty: true } => throw Invalid("a key is empty"),
        { Lease: var lease } when (lease == 0 ? key.LeaseTtlSeconds != 0 : !IsValidTtl(key.LeaseTtlSeconds)) =>
            throw Invalid($"lease {lease:x} has a time to live of {key.LeaseTtlSeconds} seconds, which is out of range"),
        { Key.Length: var bytes } when bytes > limits.MaxKeyBytes => throw TooLarge(
            $"a key has {bytes} bytes, the limit is {limits.MaxKeyBytes}: give the table a port in etcd.listen, "
            + "or raise etcd.max-key-bytes"),
        { Value.Length: var bytes } when bytes > limits.MaxValueBytes =>
            throw TooLarge($"a value has {bytes} bytes, the limit is {limits.MaxValueBytes}: raise limits.max-value-bytes"),
        var kv => kv,
    };

    private static ServerException Invalid(string reason) => ServerError.Invalid(reason).ToException();

    private static ServerException TooLarge(string reason) => new(ErrorKind.TooLarge, reason);
}
