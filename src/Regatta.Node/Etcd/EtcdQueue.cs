using System.Globalization;
using System.Text;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Etcd;

namespace Regatta.Node;

/// <summary>
/// Who waits for a lock or an election: each has a key with its lease below the name, and the one with the lowest create revision is the first. etcd's clients that do this by themselves use the
/// same keys. Thread-safe.
/// </summary>
internal sealed class EtcdQueue(EtcdTable table, KV.KVBase kv, Lease.LeaseBase leases)
{
    /// <summary>Of callers without a lease, as in etcd, in seconds.</summary>
    private const long UsualTtl = 60;

    // The error that etcd's clients know for it.
    public static readonly Rejection Expired = new(StatusCode.Unknown, "mutex: session is expired");

    /// <summary>Queues the caller, and completes when it is the first.</summary>
    /// <param name="lease">0: a new one.</param>
    /// <param name="leavesOnFailure">
    /// As in etcd, a call that fails or is cancelled deletes its key. That is not safe for callers who repeat the call at another node: they may
    /// have the lock by then. A key that was the first before the call is never deleted: its owner relies on it.
    /// </param>
    /// <exception cref="RpcException">The lease has ended, or a call has failed.</exception>
    public async Task<(ResponseHeader Header, LeaderKey Key)> WaitAsync(ByteString name, long lease, ByteString value, bool leavesOnFailure, ServerCallContext context)
    {
        if (lease == 0)
            lease = (await leases.LeaseGrant(new LeaseGrantRequest { TTL = UsualTtl }, context)).ID;
        ByteString key = ByteString.CopyFrom([.. name.Span, (byte)'/', .. Encoding.ASCII.GetBytes(lease.ToString("x", CultureInfo.InvariantCulture))]);
        TxnRequest enter = new()
        {
            Compare = { new Compare { Key = key, Target = Compare.Types.CompareTarget.Create, CreateRevision = 0 } },
            Success = { new RequestOp { RequestPut = new PutRequest { Key = key, Value = value, Lease = lease } } },
            Failure = { new RequestOp { RequestRange = new RangeRequest { Key = key } } },
        };
        TxnResponse entered = await kv.Txn(enter, context);
        KeyValue? present = entered.Succeeded ? null : entered.Responses[0].ResponseRange.Kvs[0];
        LeaderKey own = new() { Name = name, Key = key, Rev = present?.CreateRevision ?? entered.Header.Revision, Lease = lease };
        bool mayHaveBeenFirst = present is not null;
        try
        {
            if (present is not null && present.Value != value)
                await ProclaimAsync(own, value, context);
            while (await FirstAsync(name, own.Rev - 1, context) is { } before)
            {
                mayHaveBeenFirst = false;
                await table.GoneAsync(before, context.CancellationToken);
            }

            // While it waited its lease may have ended.
            RangeResponse last = await kv.Range(new RangeRequest { Key = key }, context);
            return last.Kvs is [var here] && here.CreateRevision == own.Rev ? (last.Header, own) : throw Expired.ToException();
        }
        catch (Exception) when (leavesOnFailure && !mayHaveBeenFirst)
        {
            await GiveUpAsync(own, context);
            throw;
        }
    }

    /// <summary>Else the caller's key would keep the others waiting for as long as its lease is renewed.</summary>
    private async Task GiveUpAsync(LeaderKey own, ServerCallContext context)
    {
        try
        {
            await LeaveAsync(own, new LastingContext(context));
        }
        catch (RpcException e) when (e.StatusCode is StatusCode.Unknown or StatusCode.DeadlineExceeded)
        {
            // The key may still be deleted, also after a repeated call has got the lock with it. So no error may invite a repetition.
            throw EtcdErrors.FateUnknown.ToException();
        }
        catch (RpcException)
        {
            // The lease will end.
        }
    }

    /// <summary>The first in the queue; null: it is empty.</summary>
    /// <param name="until">Only of those who came at this revision or earlier; 0: all.</param>
    public async Task<KeyValue?> FirstAsync(ByteString name, long until, ServerCallContext context) => (await ReadAsync(name, until, context)).Kvs.FirstOrDefault();

    /// <inheritdoc cref="FirstAsync"/>
    public Task<RangeResponse> ReadAsync(ByteString name, long until, ServerCallContext context)
    {
        // The slash, and the byte after it.
        RangeRequest first = new()
        {
            Key = ByteString.CopyFrom([.. name.Span, (byte)'/']),
            RangeEnd = ByteString.CopyFrom([.. name.Span, (byte)'/' + 1]),
            Limit = 1,
            SortTarget = RangeRequest.Types.SortTarget.Create,
            SortOrder = RangeRequest.Types.SortOrder.Ascend,
            MaxCreateRevision = until,
        };
        return kv.Range(first, context);
    }

    /// <returns>Null: the key was deleted, or belongs to somebody else by now.</returns>
    public async Task<ResponseHeader?> ProclaimAsync(LeaderKey own, ByteString value, ServerCallContext context) =>
        await IfStillAsync(own, new RequestOp { RequestPut = new PutRequest { Key = own.Key, Value = value, Lease = own.Lease } }, context) is { Succeeded: true, Header: var header } ? header : null;

    /// <summary>Leaves the queue, if the caller is still in it.</summary>
    public async Task<ResponseHeader> LeaveAsync(LeaderKey own, ServerCallContext context) =>
        (await IfStillAsync(own, new RequestOp { RequestDeleteRange = new DeleteRangeRequest { Key = own.Key } }, context)).Header;

    private Task<TxnResponse> IfStillAsync(LeaderKey own, RequestOp operation, ServerCallContext context) => kv.Txn(
        new TxnRequest { Compare = { new Compare { Key = own.Key, Target = Compare.Types.CompareTarget.Create, CreateRevision = own.Rev } }, Success = { operation } }, context);
}
