using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Routing;
using Regatta.Tables;

namespace Regatta.Server.Kv.Writes;

/// <summary>At the leader site: checks a write against the limits, and proposes it to the table's Raft group. Thread-safe.</summary>
internal sealed class LocalWrites(
    ServedTables tables, WriteGate gate, TxnCost cost, SortedReads sorted, WriteOrigins origins,
    Sessions sessions, LeaseAccess leases, ReadOnlyCheck readOnly, QuotaCheck quotas, ReplyReservations replies, ServerOptions options)
{
    /// <summary>Validates a write, proposes it to the table's Raft group, and waits for the result.</summary>
    /// <param name="seen">The latest revision that the client's session has seen, or 0 if there is none.</param>
    public async ValueTask<WriteResult> ProposeAsync(Call call, ByteString name, TableCommand command, long seen, CallDeadline deadline)
    {
        ServedTable table = gate.GetWritable(tables.Get(name));
        await readOnly.ThrowIfReadOnlyAsync(table, deadline);
        if (command is GrantLeaseCommand && StagedName.IsDraft(table.Name))
            throw ServerError.Precondition(
                "a draft cannot have leases; keep locks and expiring keys in a table that does not use staged releases").ToException();
        // Check the session again: while the write waited, the table might have been replaced, or the session's revision discarded.
        sessions.ThrowIfReplaced(call, name, table);
        sessions.ThrowIfGivenUp(call, name, seen);
        ITableReader reader = table.Group.Reader;
        Validation.ThrowOnLimits(command, table.Limits);
        if (command is TxnCommand or RevokeLeaseCommand)
            await leases.AuthorizeAsync(call, table, command, deadline);
        if (call.HasEtcdRules || !command.IsBasic())
            await gate.EnsureFirstRevisionAsync(table, deadline);
        if (command is TxnCommand txn)
        {
            await cost.ThrowIfTooLargeAsync(reader, txn, deadline);
            SortedReads.ThrowIfLost(txn, reader);
        }

        // Reserve memory for the reply before proposing the write. Once the write is applied, it is too late to refuse it.
        long replyBytes = PreviousRecords.Measure(reader, command, (int)options.PageBytes, deadline);
        if (replyBytes > IReplyMemory.Small && !call.Memory.TryTakeReply(replyBytes))
            await call.Memory.TakeReplyAsync(replyBytes, call.Cancellation);
        if (command is TxnCommand { IsEtcd: true } etcd)
            await replies.ForEtcdAsync(call, name, etcd);

        if (command is not PutCommand)
            await cost.ThrowIfDeletesTooMuchAsync(reader, command, deadline);
        using IDisposable? room = await quotas.AdmitAsync(call, table, command, deadline);
        ProposalOutcome outcome =
            await gate.ConfirmAsync(table.Group.ProposeAsync(origins.Sign(command, call), deadline.Token), deadline);
        CommandResult result = outcome.Result switch
        {
            TxnResult answer => await CompleteAsync(table, (TxnCommand)command, answer, deadline),
            PutResult or DeleteRangeResult or AcceptedResult => outcome.Result,
            _ => throw Failures.Proposal(outcome, deadline),
        };
        if (reader.IsRetiring && StagedName.IsDraft(table.Name))
            await readOnly.ConfirmDraftAsync(table, deadline);
        else if (reader.IsRetiring)
            readOnly.ConfirmNoImport(table);
        return new WriteResult(table.Header(result.Revision), result);
    }

    /// <summary>
    /// Completes a transaction's result by running its reads of past revisions. These reads run after the transaction has been applied, so
    /// if one fails, the error tells the client that the transaction took effect anyway.
    /// </summary>
    private async ValueTask<TxnResult> CompleteAsync(ServedTable table, TxnCommand txn, TxnResult answer, CallDeadline deadline)
    {
        try
        {
            return await sorted.CompleteAsync(table, txn, answer, deadline);
        }
        catch (Exception e) when (e is ServerException or TableClosedException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"the transaction was applied at revision {answer.Revision}, but its reads of earlier revisions failed: "
                    + e.Message,
                WriteOutcome.Applied);
        }
    }
}
