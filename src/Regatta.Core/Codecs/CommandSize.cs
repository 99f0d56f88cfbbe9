using System.Collections.Immutable;

namespace Regatta.Core.Codecs;

/// <summary>Computes how many bytes <see cref="CommandEncoding"/> will write.</summary>
internal static class CommandSize
{
    public static long Of(TableCommand command) => Body(command) + (command.Origin is { } origin ? 1 + CommandEncoding.SizeOf(origin) : 0);

    private static long Body(TableCommand command) => command switch
    {
        PutCommand put => 1L + Put(put.Key, put.Value),
        DeleteRangeCommand delete => 2L + KeyRangeEncoding.Size(delete.Range),
        TxnCommand txn => 1L + Txn(txn),
        ReplicatedBatch batch => 1L + CommandEncoding.SizeOf(batch.Incarnation) + Sizes.Varint(checked((ulong)batch.Before))
            + Sizes.Varint((uint)batch.Commands.Length) + batch.Commands.Sum(Of),
        EpochCommand epoch => 1L + CommandEncoding.SizeOf(epoch.Epoch) + CommandEncoding.SizeOf(epoch.Incarnation),
        BreakCommand jump => 1L + Sizes.Varint((ulong)jump.After) + Sizes.Varint((ulong)jump.Revision) + CommandEncoding.SizeOf(jump.Epoch)
            + CommandEncoding.SizeOf(jump.Incarnation),
        ReleaseCommand release => 1L + ReleaseEncoding.SizeOf(release) + Operations(release.Operations),
        GrantLeaseCommand grant => 1L + Sizes.Signed(grant.Id) + Sizes.Varint((ulong)grant.Ttl),
        RevokeLeaseCommand revoke => 1L + Sizes.Signed(revoke.Id) + Sizes.Varint((ulong)revoke.Term)
            + Sizes.Varint((ulong)revoke.Granted),
        CompactCommand compact => 1L + Sizes.Signed(compact.Revision),
        InstallCommand install => 1L + CommandEncoding.SizeOf(install.Epoch)
            + CommandEncoding.SizeOf(install.Incarnation) + Sizes.Varint(checked((ulong)install.Revision)) + CommandEncoding.InstallHashes,
        _ => 1L,
    };

    private static long Txn(TxnCommand txn) => Compares(txn.Compares) + Operations(txn.Success) + Operations(txn.Failure);

    private static long Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value) => 1L + Sizes.Bytes(key) + Sizes.Bytes(value);

    private static long Compares(ImmutableArray<Compare> compares)
    {
        long size = Sizes.Varint((uint)compares.Length);
        foreach (ref readonly Compare compare in compares.AsSpan())
            size += KeyRangeEncoding.Size(compare.Keys) + 2 + Sizes.Bytes(compare.Value) + Sizes.Signed(compare.Number);
        return size;
    }

    private static long Operations(ImmutableArray<TxnOp> operations)
    {
        long size = Sizes.Varint((uint)operations.Length);
        foreach (TxnOp operation in operations)
        {
            size += operation switch
            {
                TxnOp.Put put => 1 + Put(put.Key, put.Value)
                    + (put.NeedsKey || put.Lease != 0 ? Sizes.Signed(put.Lease) + Sizes.Varint((ulong)put.LeaseTtl) : 0),
                TxnOp.DeleteRange delete => 2 + KeyRangeEncoding.Size(delete.Keys),
                TxnOp.Range range => 2 + Sizes.Signed(range.Limit) + KeyRangeEncoding.Size(range.Keys),
                TxnOp.Select select => 1 + Selection(select.Selection),
                TxnOp.Txn inner => 1 + Txn(inner.Command),
                _ => 0,
            };
        }

        return size;
    }

    private static long Selection(in Selection selection) =>
        3L + Sizes.Signed(selection.Limit) + Sizes.Signed(selection.Revision) + Sizes.Signed(selection.MinModRevision)
            + Sizes.Signed(selection.MaxModRevision) + Sizes.Signed(selection.MinCreateRevision) + Sizes.Signed(selection.MaxCreateRevision)
            + KeyRangeEncoding.Size(selection.Keys);
}
