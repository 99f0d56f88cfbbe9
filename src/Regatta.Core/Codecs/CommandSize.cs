using System.Collections.Immutable;

namespace Regatta.Core.Codecs;

internal static class CommandSize
{
    public static long Of(TableCommand command) =>
        BodyBytes(command) + (command.Origin is { } origin ? 1 + CommandEncoding.SizeOf(origin) : 0);

    private static long BodyBytes(TableCommand command) => command switch
    {
        PutCommand put => 1L + Put(put.Key, put.Value),
        DeleteRangeCommand delete => 2L + KeyRangeEncoding.Size(delete.Range),
        TxnCommand txn => 1L + TxnBytes(txn),
        ReplicatedBatch batch => 1L + CommandEncoding.SizeOf(batch.Incarnation) + EncodedSize.Varint(checked((ulong)batch.BaseRevision))
            + EncodedSize.Varint((uint)batch.Commands.Length) + batch.Commands.Sum(Of),
        EpochCommand epoch => 1L + CommandEncoding.SizeOf(epoch.Epoch) + CommandEncoding.SizeOf(epoch.Incarnation),
        BreakCommand historyBreak => 1L + EncodedSize.Varint((ulong)historyBreak.PreviousBreakRevision)
            + EncodedSize.Varint((ulong)historyBreak.TargetRevision) + CommandEncoding.SizeOf(historyBreak.Epoch)
            + CommandEncoding.SizeOf(historyBreak.Incarnation),
        ReleaseCommand release => 1L + ReleaseEncoding.SizeOf(release) + SizeOfOperations(release.Operations),
        GrantLeaseCommand grant => 1L + EncodedSize.SignedVarint(grant.Id) + EncodedSize.Varint((ulong)grant.Ttl),
        CheckpointLeasesCommand checkpoint => 1L + LeaseCheckpointEncoding.SizeOf(checkpoint),
        RevokeLeaseCommand revoke => 1L + EncodedSize.SignedVarint(revoke.Id) + EncodedSize.Varint((ulong)revoke.RequiredTerm)
            + EncodedSize.Varint((ulong)revoke.GrantIndex),
        CompactCommand compact => 1L + EncodedSize.SignedVarint(compact.Revision),
        InstallCommand install => 1L + CommandEncoding.SizeOf(install.Epoch)
            + CommandEncoding.SizeOf(install.Incarnation) + EncodedSize.Varint(checked((ulong)install.Revision))
            + CommandEncoding.InstallHashBytes
            + (install.HistoryOmittedThrough > 0 ? EncodedSize.Varint((ulong)install.HistoryOmittedThrough) : 0),
        _ => 1L,
    };

    private static long TxnBytes(TxnCommand txn) =>
        SizeOfCompares(txn.Compares) + SizeOfOperations(txn.Success) + SizeOfOperations(txn.Failure);

    private static long Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value) => 1L + EncodedSize.Bytes(key) + EncodedSize.Bytes(value);

    private static long SizeOfCompares(ImmutableArray<Compare> compares)
    {
        long size = EncodedSize.Varint((uint)compares.Length);
        foreach (ref readonly Compare compare in compares.AsSpan())
            size += KeyRangeEncoding.Size(compare.Keys) + 2 + EncodedSize.Bytes(compare.Value) + EncodedSize.SignedVarint(compare.Number);
        return size;
    }

    private static long SizeOfOperations(ImmutableArray<TxnOp> operations)
    {
        long size = EncodedSize.Varint((uint)operations.Length);
        foreach (TxnOp operation in operations)
        {
            size += operation switch
            {
                TxnOp.Put put => 1 + Put(put.Key, put.Value)
                    + (put.RequiresExistingKey || put.LeaseId != 0
                        ? EncodedSize.SignedVarint(put.LeaseId) + EncodedSize.Varint((ulong)put.LeaseTtl)
                        : 0),
                TxnOp.DeleteRange delete => 2 + KeyRangeEncoding.Size(delete.Keys),
                TxnOp.Range range => 2 + EncodedSize.SignedVarint(range.Limit) + KeyRangeEncoding.Size(range.Keys),
                TxnOp.Select select => 1 + RangeQueryBytes(select.Selection),
                TxnOp.Txn inner => 1 + TxnBytes(inner.Command),
                _ => 0,
            };
        }

        return size;
    }

    private static long RangeQueryBytes(in EtcdRangeQuery selection) =>
        3L + EncodedSize.SignedVarint(selection.Limit) + EncodedSize.SignedVarint(selection.Revision)
            + EncodedSize.SignedVarint(selection.MinModRevision)
            + EncodedSize.SignedVarint(selection.MaxModRevision) + EncodedSize.SignedVarint(selection.MinCreateRevision)
            + EncodedSize.SignedVarint(selection.MaxCreateRevision) + KeyRangeEncoding.Size(selection.Keys);
}
