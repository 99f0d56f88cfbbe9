using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Routing;
using Regatta.Tables;

namespace Regatta.Server.Kv.Writes;

/// <summary>At the leader site: checks a write against the limits, and proposes it to the table's Raft group. Thread-safe.</summary>
internal sealed class LeaderSiteWrites(
    FreezeCheck freezes, WriteGate gate, TxnWorkLimiter cost, SortedReads sorted, WriteOriginStamper origins,
    SessionConsistency sessions, LeaseAuthorizer leases, ReadOnlyCheck readOnly, IWriteLimiter limiter, ReplyMemoryReserver replies,
    DryRunProposals dryRuns, ReservedLockCheck locks, ServerOptions options)
{
    public async ValueTask<WriteResult> ProposeAsync(
        Call call, ByteString name, TableCommand command, long sessionRevision, CallDeadline deadline)
    {
        ServedTable table = gate.GetWritable(await freezes.GetLatestAsync(name, deadline));
        await readOnly.ThrowIfReadOnlyAsync(table, deadline);
        readOnly.ThrowIfForbidden(table, command);
        freezes.ThrowIfFrozen(table);
        // Check the session again: while the write waited, the table might have been replaced, or the session's revision discarded.
        sessions.ThrowIfReplaced(call, name, table);
        sessions.ThrowIfDiscarded(call, name, sessionRevision);
        ITableReader reader = table.Group.Reader;
        RequestValidation.ThrowIfOverLimits(command, table.RequestLimits);
        if (command is TxnCommand or RevokeLeaseCommand)
            await leases.AuthorizeAsync(call, table, command, deadline);
        if (command is RevokeLeaseCommand revoke && await EndsOnlyReservationAsync(call, table, revoke.Id, deadline))
            return new WriteResult(table.Header(), new AcceptedResult(reader.Revision));
        if (call.HasEtcdSemantics || !command.IsGoCompatible())
            await gate.EnsureFirstRevisionAsync(table, deadline);
        if (command is TxnCommand txn)
        {
            locks.ThrowIfTakesReservedLock(table, txn);
            await cost.ThrowIfTooLargeAsync(reader, txn, deadline);
            SortedReads.ThrowIfPastUnavailable(txn, reader);
        }

        // Reserve memory for the reply before proposing the write. Once the write is applied, it is too late to refuse it.
        long replyBytes = PrevKvSizeCheck.EstimateReplyBytes(reader, command, (int)options.PageBytes, deadline);
        if (replyBytes > IReplyMemoryBudget.MaxUnreservedBytes && !call.ReplyMemory.TryReserve(replyBytes))
            await call.ReplyMemory.ReserveAsync(replyBytes, call.Cancellation);
        if (command is TxnCommand { IsEtcd: true } etcd)
            await replies.ReserveEtcdAsync(call, name, etcd);

        if (command is not PutCommand)
            await cost.ThrowIfDeletesTooMuchAsync(reader, command, deadline);
        using IDisposable? reservation = await limiter.AdmitAsync(call, table, command, deadline);
        await dryRuns.EndIfDryRunAsync(call, table.Group, command, deadline);
        // The checks above can wait for seconds. If this node has heard of a new leader site since, the write would be discarded.
        gate.ThrowUnlessWritable(table);
        CatalogueVersion admittedAt = freezes.ThrowIfFrozen(table);
        call.BeginStage(CallStage.Commit);
        ProposalOutcome outcome =
            await gate.AwaitAndConfirmWitnessLeaseAsync(table.Group.ProposeAsync(origins.Stamp(command, call), deadline.Token), deadline);
        CommandResult result = outcome.Result switch
        {
            TxnResult txnResult => await AddPastReadsAsync(table, (TxnCommand)command, txnResult, deadline),
            PutResult or DeleteRangeResult or AcceptedResult => outcome.Result,
            _ => throw RaftErrors.FromProposal(outcome, deadline),
        };
        freezes.ThrowIfFrozenSince(table, admittedAt);
        await readOnly.ThrowIfMayBeDiscardedAsync(table, deadline);
        return new WriteResult(table.Header(result.Revision), result);
    }

    /// <summary>A restored table can have a lease that has also reserved locks. Both must end then.</summary>
    private async ValueTask<bool> EndsOnlyReservationAsync(Call call, ServedTable table, long lease, CallDeadline deadline) =>
        await locks.TryRevokeAsync(call, table, lease, deadline) && table.Group.Reader.ReadLease(lease) is null;

    /// <summary>These reads run after the transaction is applied, so an error must tell the client that it took effect.</summary>
    private async ValueTask<TxnResult> AddPastReadsAsync(ServedTable table, TxnCommand txn, TxnResult txnResult, CallDeadline deadline)
    {
        try
        {
            return await sorted.AddPastReadsAsync(table, txn, txnResult, deadline);
        }
        catch (Exception e) when (e is ServerException or TableClosedException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"the transaction was applied at revision {txnResult.Revision}, but its reads of earlier revisions failed: "
                    + e.Message,
                WriteOutcome.Applied);
        }
    }
}
