using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Writes;

namespace Regatta.Server.Kv.Conditional;

/// <param name="ETags">The acceptable versions, as ETags (see <see cref="RecordETag"/>). Null accepts any version.</param>
internal sealed record KeyCondition(bool Exists, IReadOnlyList<string>? ETags = null);

/// <summary>Puts or deletes one key only if it is in the expected state. Thread-safe.</summary>
internal sealed class ConditionalWrites(Authorizer access, ReadPipeline reads, WritePipeline writes, LeaseOperations leases)
{
    /// <param name="ttl">For a put, the key's time to live in seconds, or 0 if the key should not expire.</param>
    /// <exception cref="ServerException"><see cref="ErrorKind.ConditionFailed"/>, or the write failed.</exception>
    public async ValueTask<WriteResult> ExecuteAsync(Call call, ByteString table, TxnOp operation, KeyCondition condition, long ttl)
    {
        // A missing key has mod revision 0.
        CompareOperator comparison = condition.Exists ? CompareOperator.Greater : CompareOperator.Equal;
        Compare compare = new(operation.Keys(), comparison, CompareTarget.ModRevision, Value: default, Number: 0);
        access.Authorize(call, table, CommandForms.ConditionalTxn(compare, operation));
        if (condition.ETags is { } tags)
        {
            long revision = await FindMatchingRevisionAsync(call, table, compare.Keys, tags) ?? throw ConditionFailedError(condition);
            compare = compare with { Operator = CompareOperator.Equal, Number = revision };
        }

        WriteResult result;
        if (ttl > 0)
            result = await leases.PutWithTtlAsync(call, table, (TxnOp.Put)operation, ttl, compare);
        else
            result = await writes.ExecuteAsync(call, table, CommandForms.ConditionalTxn(compare, operation));
        if (result.Result is not TxnResult { Succeeded: true })
            throw ConditionFailedError(condition);
        return result;
    }

    private static ServerException ConditionFailedError(KeyCondition condition)
    {
        string message = condition switch
        {
            { Exists: false } => "the key already exists; nothing was written",
            { ETags: null } => "the key does not exist; nothing was written",
            _ => "the key was changed or deleted since you read it; nothing was written; read it again and repeat your change",
        };
        return new ServerException(ErrorKind.ConditionFailed, message, WriteOutcome.NotApplied);
    }

    /// <summary>
    /// Returns the key's mod revision if its ETag is one of <c>tags</c>. A transaction cannot compare ETags, so the write is made
    /// conditional on this revision instead.
    /// </summary>
    /// <returns>Null if the key does not exist or its ETag does not match.</returns>
    private async Task<long?> FindMatchingRevisionAsync(Call call, ByteString table, KeyRange key, IReadOnlyList<string> tags)
    {
        Query.Paged query = new(new RangeQuery(key, Limit: 0, KeysOnly: false, CountOnly: false), AtRevision: 0);
        ReadResult read = await reads.ExecuteAsync(call, table, query, new FreshnessRequirement(ReadConsistency.Global));
        return read.Page!.Records is [var record] && tags.Contains(RecordETag.Compute(record)) ? record.Header.ModRevision : null;
    }
}
