using System.Collections.Immutable;
using System.Globalization;
using System.Text;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Events;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Leases;

/// <summary>A caller's position in the queue of a lock or election (<see cref="LockAndElectionQueue"/>): its key and lease.</summary>
/// <param name="CreateRevision">The key's create revision. It grows from holder to holder, so it can serve as a fencing token.</param>
internal sealed record LockQueueEntry(ReadOnlyMemory<byte> Key, long CreateRevision, long Lease);

/// <summary>
/// The queues of waiters that implement locks and elections. Each caller puts a key with its lease under the queue's name; the key with the
/// lowest create revision is first and holds the lock. etcd's client libraries use the same keys. Works at any site. Thread-safe.
/// </summary>
internal sealed partial class LockAndElectionQueue(
    Authorizer access, WritePipeline writes, ReadPipeline reads, LeaseOperations leases, WatchHub watches, ServedTables tables,
    ServerOptions options, TimeProvider time, ILogger<LockAndElectionQueue> logger)
{
    /// <summary>If a caller supplies no lease, it gets a new one with this TTL in seconds, as in etcd.</summary>
    private const long DefaultLeaseTtlSeconds = 60;

    private static readonly TimeSpan ReservedLockRetryDelay = TimeSpan.FromSeconds(1);

    private readonly FreshnessRequirement _linearizable = new(options.Etcd.LinearizableReadConsistency);
    private readonly LocalLockWaiters _localWaiters = new();

    /// <summary>Adds the caller to the queue, and completes when the caller is first in line and so holds the lock.</summary>
    /// <param name="lease">The lease to attach the caller's key to, or 0 to grant a new lease.</param>
    /// <param name="leavesOnFailure">
    /// Whether a failed or cancelled call deletes its key, as in etcd. This is unsafe if the client retries at another node, because the
    /// retry might hold the lock by then. A key that already held the lock before this call is never deleted.
    /// </param>
    /// <exception cref="ServerException">The lease has ended, or an operation on the table has failed.</exception>
    public async Task<(ReplyHeader Header, LockQueueEntry Entry)> AcquireAsync(
        Call call, ByteString table, ByteString name, long lease, ReadOnlyMemory<byte> value, bool leavesOnFailure)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.Write(table.DecodeName(), KeysOf(name), alsoReads: true));
        // Authorize the call as a whole, not each of its reads and writes. Otherwise we could not remove the caller's key from the queue if
        // its auth token expired during the wait.
        call.PreauthorizedCaller = access.GetCaller(call);
        if (lease == 0)
            (_, lease, _) = await leases.GrantAsync(call, table, id: 0, DefaultLeaseTtlSeconds);
        byte[] key = [.. name.Span, (byte)'/', .. Encoding.ASCII.GetBytes(lease.ToString("x", CultureInfo.InvariantCulture))];
        EtcdRangeQuery keySelection = new(KeyRange.Single(key));
        TxnOp.Put put = new(key, value, WantPrevious: false) { LeaseId = lease };
        TxnResult enqueued = await EnqueueAsync(call, table, put, reauthorize);
        // That transaction's reply is not sent, so do not hold its memory during the wait.
        call.ReplyMemory.TrimReservation(0);
        KeyRecord? existing = enqueued.Succeeded ? null : ((TxnOpResult.Range)enqueued.Responses[0]).Records[0];
        LockQueueEntry entry = new(key, existing?.Header.CreateRevision ?? enqueued.Revision, lease);
        bool mayHaveBeenFirst = existing is not null;
        try
        {
            if (existing is not null && !existing.Value.Span.SequenceEqual(value.Span))
                await ProclaimAsync(call, table, entry, value);
            await WaitUntilFirstAsync();
            reauthorize();

            // Check that the key still exists, because its lease can expire during the wait.
            ReadResult finalRead = await reads.ExecuteAsync(call, table, new Query.Sorted(keySelection), _linearizable);
            if (finalRead.Page!.Records is not [var record] || record.Header.CreateRevision != entry.CreateRevision)
                throw LeaseEndedError();
            ThrowIfBeforeBreak(table, entry);
            return (finalRead.Header, entry);
        }
        catch (Exception) when (leavesOnFailure && !mayHaveBeenFirst)
        {
            await DeleteAbandonedKeyAsync(call, table, entry);
            throw;
        }

        async Task WaitUntilFirstAsync()
        {
            using LocalLockWaiters.Waiter waiter = _localWaiters.Join(table, name, entry);
            // If the key already existed, it might hold the lock, and a failure must not delete it. So check its position at once.
            if (mayHaveBeenFirst && await HasLivePredecessorAsync(call, table, waiter))
                mayHaveBeenFirst = false;
            if (!mayHaveBeenFirst)
                await waiter.WaitForTurnAsync(call.Cancellation);
            if (waiter.View?.LagsTooFar(tables.Get(table).Group.Reader.Revision) == true)
                waiter.View = null;
            while (true)
            {
                if (waiter.View is null)
                {
                    if (!await HasKeyBeforeAsync(call, table, name, entry))
                        return;
                    mayHaveBeenFirst = false;
                    waiter.View = await ReadQueueAsync(call, table, name);
                }

                ThrowIfBeforeBreak(table, entry);
                if (await FollowUntilFirstAsync(table, name, waiter.View, entry, call.Cancellation))
                    return;
                waiter.View = null;
            }
        }
    }

    public async Task<(ReplyHeader Header, KeyRecord? First)> GetHolderAsync(Call call, ByteString table, ByteString name)
    {
        EtcdRangeQuery first = new(KeysOf(name), Limit: 1) { SortTarget = EtcdSortTarget.CreateRevision, Order = EtcdSortOrder.Ascending };
        ReadResult read = await reads.ExecuteAsync(call, table, new Query.Sorted(first), _linearizable);
        return (read.Header, read.Page!.Records.FirstOrDefault());
    }

    /// <summary>Yields the holder's key, and yields again whenever the holder or its value changes, until the call ends.</summary>
    public async IAsyncEnumerable<(ReplyHeader Header, KeyRecord First)> ObserveAsync(Call call, ByteString table, ByteString name)
    {
        Action reauthorize = access.AuthorizeStream(call, new RequiredAccess(AccessRights.Read, table.DecodeName(), KeysOf(name)));
        call.PreauthorizedCaller = access.GetCaller(call);
        KeyRecord? last = null;
        while (true)
        {
            (ReplyHeader header, KeyRecord? first) = await GetHolderAsync(call, table, name);
            reauthorize();
            if (first is not null && !(first.Header == last?.Header && first.Key.Span.SequenceEqual(last.Key.Span)))
                yield return (header, last = first);
            await foreach ((ReplyHeader eventHeader, WatchEvent change) in
                watches.WatchChangesAsync(table, KeysOf(name), header.Revision, call.Cancellation))
            {
                if (first is not null && !first.Key.Span.SequenceEqual(change.Key.Span))
                    continue;
                if (change.IsDelete)
                    break;
                reauthorize();
                yield return (eventHeader, last = first = change.Record);
            }
        }
    }

    /// <returns>The reply header, or null if the key has been deleted or now belongs to another caller.</returns>
    public async Task<ReplyHeader?> ProclaimAsync(Call call, ByteString table, LockQueueEntry entry, ReadOnlyMemory<byte> value)
    {
        TxnOp.Put put = new(entry.Key, value, WantPrevious: false) { LeaseId = entry.Lease };
        (ReplyHeader header, TxnResult result) = await WriteIfCreatedAtAsync(call, table, entry.Key, entry.CreateRevision, put, []);
        return result.Succeeded ? header : null;
    }

    public async Task<ReplyHeader> LeaveAsync(Call call, ByteString table, LockQueueEntry entry)
    {
        TxnOp.DeleteRange delete = new(KeyRange.Single(entry.Key), WantPrevious: false, WantCount: true);
        return (await WriteIfCreatedAtAsync(call, table, entry.Key, entry.CreateRevision, delete, [])).Header;
    }

    private static KeyRange KeysOf(ByteString name) =>
        KeyRange.Interval((byte[])[.. name.Span, (byte)'/'], (byte[])[.. name.Span, (byte)'/' + 1]);

    private static ServerException LeaseEndedError() => new(ErrorKind.LeaseEndedInQueue, ServerError.LeaseNotFound.Message);

    /// <summary>A key's create revision is its fencing token, and the lost writes might have given other holders higher tokens.</summary>
    private void ThrowIfBeforeBreak(ByteString table, LockQueueEntry entry)
    {
        if (entry.CreateRevision <= tables.Get(table).Group.Reader.Break.Revision)
            throw LeaseEndedError();
    }

    /// <summary>Puts the caller's key, or reads it if it exists. Waits while a client of a replaced table can hold the lock.</summary>
    private async Task<TxnResult> EnqueueAsync(Call call, ByteString table, TxnOp.Put put, Action reauthorize)
    {
        TxnOp.Select read = new(new EtcdRangeQuery(KeyRange.Single(put.Key)));
        for (bool isFirstAttempt = true; ; isFirstAttempt = false)
        {
            try
            {
                return (await WriteIfCreatedAtAsync(call, table, put.Key, 0, put, [read])).Result;
            }
            catch (ServerException e) when (e.Error.Kind == ErrorKind.LockReserved)
            {
                if (isFirstAttempt)
                    LogReserved(e.Message);
            }

            await Task.Delay(ReservedLockRetryDelay, time, call.Cancellation);
            reauthorize();
        }
    }

    private async Task<(ReplyHeader Header, TxnResult Result)> WriteIfCreatedAtAsync(
        Call call, ByteString table, ReadOnlyMemory<byte> key, long revision, TxnOp then, ImmutableArray<TxnOp> otherwise)
    {
        Compare created = new(KeyRange.Single(key), CompareOperator.Equal, CompareTarget.CreateRevision, default, revision);
        WriteResult result = await writes.ExecuteAsync(call, table, new TxnCommand([created], [then], otherwise) { IsEtcd = true });
        return (result.Header, (TxnResult)result.Result);
    }

    /// <summary>Deletes the key of a failed call, which would block other waiters as long as its lease is renewed.</summary>
    private async Task DeleteAbandonedKeyAsync(Call call, ByteString table, LockQueueEntry entry)
    {
        call.IsCleaningUp = true;
        try
        {
            await LeaveAsync(call, table, entry);
        }
        catch (ServerException e) when (e.Error.GeneralKind is ErrorKind.Unknown or ErrorKind.DeadlineExceeded)
        {
            // Report an unknown outcome, so that the client does not retry. Our delete might still be applied, and would then release the
            // lock that the retry had acquired.
            throw new ServerException(ErrorKind.ProposalLost, RaftErrors.UnknownOutcomeMessage);
        }
        catch (ServerException)
        {
            // Best effort: the key is deleted anyway when its lease ends.
        }
    }

    private async Task<bool> HasLivePredecessorAsync(Call call, ByteString table, LocalLockWaiters.Waiter waiter)
    {
        if (waiter.FindPredecessor()?.Entry is not { } earlier || earlier.CreateRevision == waiter.Entry.CreateRevision)
            return false;
        EtcdRangeQuery key = new(KeyRange.Single(earlier.Key), KeysOnly: true);
        ReadResult read = await reads.ExecuteAsync(call, table, new Query.Sorted(key), _linearizable);
        return read.Page!.Records is [var record] && record.Header.CreateRevision == earlier.CreateRevision;
    }

    /// <summary>Its reply has at most one key, so a free lock needs none of the permits and memory of a large read.</summary>
    private async Task<bool> HasKeyBeforeAsync(Call call, ByteString table, ByteString name, LockQueueEntry entry)
    {
        EtcdRangeQuery earlier = new(KeysOf(name), Limit: 1, KeysOnly: true) { MaxCreateRevision = entry.CreateRevision - 1 };
        return (await reads.ExecuteAsync(call, table, new Query.Sorted(earlier), _linearizable)).Page!.Records.Any();
    }

    private async Task<LockQueueView> ReadQueueAsync(Call call, ByteString table, ByteString name)
    {
        EtcdRangeQuery all = new(KeysOf(name), KeysOnly: true) { SortTarget = EtcdSortTarget.CreateRevision };
        ReadResult read = await reads.ExecuteAsync(call, table, new Query.Sorted(all), _linearizable);
        call.ReplyMemory.TrimReservation(0);
        return new LockQueueView(read.Header.Revision, read.Page!.Records);
    }

    /// <returns>False if the watch ended early, in which case the view is out of date.</returns>
    private async Task<bool> FollowUntilFirstAsync(
        ByteString table, ByteString name, LockQueueView view, LockQueueEntry entry, CancellationToken cancellationToken)
    {
        if (view.IsFirst(entry.CreateRevision))
            return true;
        await foreach ((_, WatchEvent change) in watches.WatchChangesAsync(table, KeysOf(name), view.Revision, cancellationToken))
        {
            view.Apply(change);
            if (view.IsFirst(entry.CreateRevision))
                return true;
        }

        return false;
    }

    [LoggerMessage(LogLevel.Information, "Lock request waits: {Reason}")]
    private partial void LogReserved(string reason);
}
