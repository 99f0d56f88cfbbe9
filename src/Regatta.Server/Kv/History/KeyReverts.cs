using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Sessions;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Writes;

namespace Regatta.Server.Kv.History;

/// <summary>Reverts one key with an ordinary conditional write, so it works at any site. Thread-safe.</summary>
internal sealed class KeyReverts(
    Authorizer access, ReadPipeline reads, WritePipeline writes, TableHistory history, ServedTables tables, TimeProvider time)
{
    private const string ChooseRevisionHint = "choose a revision from `regatta kv history`";

    private static readonly ServerError KeyChangedError =
        new(ErrorKind.ConditionFailed,
            "cannot revert: another write changed the key after the revert was planned; nothing was written; "
            + "check the new value with `regatta kv history` before you try again");

    /// <summary>Returns what <see cref="RevertAsync"/> would change, without writing anything.</summary>
    /// <param name="state">The state to revert to, or null for the state before the key's last change.</param>
    /// <param name="previewRevision">The call fails if the key has changed after this revision. Null means the current revision.</param>
    public async Task<(ReplyHeader Header, TableDifference Difference)> PreviewRevertAsync(
        Call call, ByteString table, ReadOnlyMemory<byte> key, DiffTarget? state, long? previewRevision)
    {
        if (state is { Prefix.IsEmpty: false })
            throw ServerError.Invalid("give either a key or a prefix, not both").ToException();
        if (state is DiffTarget.OtherTable)
            throw ServerError.Invalid("a single key cannot be reverted to match another table; give a revision or a time").ToException();
        // The values stay in memory during the later steps. Authorize first, so that an unauthorized caller cannot reserve memory.
        access.Authorize(call, new RequiredAccess(AccessRights.Read, table.DecodeName(), KeyRange.Single(key)));
        await call.ReplyMemory.ReserveForReadAsync(call.Cancellation);
        // Use a session, so that the later steps fail if the table is recreated in between and its revisions are no longer comparable.
        call.Session ??= SessionToken.Empty;
        Query.Paged query = new(new RangeQuery(KeyRange.Single(key), Limit: 0, KeysOnly: false, CountOnly: false), AtRevision: 0);
        ReadResult read =
            await reads.ExecuteAsync(call, table, query, new FreshnessRequirement(ReadConsistency.Global) { ChecksDivergence = true });
        long revision = read.Header.Revision;
        // Wait until this node has the revision of the global read, because a follower site can lag.
        await reads.ExecuteAsync(call, table, query, new FreshnessRequirement(ReadConsistency.Local, revision));
        await history.ThrowIfReadOnlyAsync(call, table);
        if (state is DiffTarget.AtRevision requested && requested.Revision > revision)
            throw new ServerException(ErrorKind.FutureRevision,
                $"cannot revert: revision {requested.Revision} is in the future (the table is at revision {revision}); "
                    + $"{ChooseRevisionHint}");
        if ((state as DiffTarget.AtTime)?.UnixTimeMs / 1000 > time.GetUtcNow().ToUnixTimeSeconds())
            throw new ServerException(ErrorKind.FutureRevision,
                $"cannot revert to a time in the future (this node's clock shows {time.GetUtcNow():u}); use an earlier time, "
                    + $"or {ChooseRevisionHint}");
        if (state is DiffTarget.AtRevision target && tables.Get(table).Group.Reader is { Break.RevisionBeforeBreak: > 0 } reader
            && reader.MayHaveDiscarded(target.Revision))
            throw ServerError.RevisionDiscarded(target.Revision, reader.Break).ToException();

        KeyRecord? current = read.Page!.Records.FirstOrDefault();
        long since = state switch
        {
            DiffTarget.AtRevision chosen => chosen.Revision,
            null when current is not null => current.Header.ModRevision - 1,
            _ => 0,
        };
        KeyChange earlier = await FindVersionAsync(history.ReadKeyHistoryAsync(call, table, key, since), state, revision, previewRevision);
        KeyDifference difference = new(key, current, earlier.Record);
        if (difference is { Differs: true, IsLeased: true })
        {
            string problem = difference.Current is { Header.LeaseId: not 0 }
                ? "the key has a lease, so it belongs to a running program; use `regatta kv put --lease` to change it"
                : $"the key had a lease at revision {earlier.Revision}, and restoring it would make it permanent; {ChooseRevisionHint}";
            throw new ServerException(ErrorKind.KeyLeased, $"cannot revert: {problem}");
        }

        return (read.Header, new TableDifference(
            revision, earlier.Revision, difference.Differs ? [difference] : [], SkippedLeasedKeyCount: 0));
    }

    /// <summary>Writes nothing if the key changes in the meantime.</summary>
    public async Task<(ReplyHeader Header, TableDifference Reverted)> RevertAsync(
        Call call, ByteString table, ReadOnlyMemory<byte> key, DiffTarget? state, long? previewRevision)
    {
        access.Authorize(call, new RequiredAccess(AccessRights.Write, table.DecodeName(), KeyRange.Single(key)));
        (ReplyHeader Header, TableDifference Difference) plan;
        try
        {
            plan = await PreviewRevertAsync(call, table, key, state, previewRevision);
        }
        catch (ServerException e)
        {
            throw e.Error.ToException(WriteOutcome.NotApplied);
        }

        if (plan.Difference.Keys.Count == 0)
            return plan;
        TableHistory.LabelRevert(call, $"revision {plan.Difference.EarlierRevision}");
        WriteResult result = await writes.ExecuteAsync(call, table, TableHistory.CreateRevertTxn(plan.Difference.Keys));
        if (result.Result is not TxnResult { Succeeded: true })
            throw KeyChangedError.ToException(WriteOutcome.NotApplied);
        return (result.Header, plan.Difference);
    }

    /// <summary>Takes the second newest version if <c>state</c> is null. Ignores changes after <c>revision</c>.</summary>
    private static async Task<KeyChange> FindVersionAsync(
        IAsyncEnumerable<(KeyChange Change, DateTimeOffset? Time)[]> pages, DiffTarget? state, long revision, long? previewRevision)
    {
        KeyChange? first = null, last = null, chosen = null;
        bool isTimeKnown = true;
        await foreach ((KeyChange change, DateTimeOffset? estimatedTime) in
            pages.SelectMany(static page => page).TakeWhile(entry => entry.Change.Revision <= revision))
        {
            long? writtenAtMs = change.Origin?.UnixTimeMs ?? estimatedTime?.ToUnixTimeMilliseconds();
            (chosen, isTimeKnown) = state switch
            {
                null => (last, true),
                DiffTarget.AtRevision target when change.Revision <= target.Revision => (change, true),
                DiffTarget.AtTime target when (writtenAtMs ?? 0) <= target.UnixTimeMs => (change, writtenAtMs > 0),
                _ => (chosen, isTimeKnown),
            };
            (first, last) = (first ?? change, change);
        }

        if (first is not { Revision: var oldest })
            throw new ServerException(ErrorKind.NoHistory,
                "nothing to revert to: the key does not exist, and the table's changelog has no history of it; "
                + "check the key and the table name, or look for the key in a backup");
        if (last?.Revision > previewRevision)
            throw KeyChangedError.ToException();
        KeyChange version = chosen ?? throw ServerError.FailedPrecondition(
            $"nothing to revert to: the key's available history starts at revision {oldest}. If the key was created at that revision, "
            + "delete the key instead; otherwise, look for the older value in a backup")
            .ToException();
        if (!isTimeKnown)
        {
            throw ServerError.FailedPrecondition(
                $"cannot tell which value the key had at that time: it changed at revision {version.Revision}, "
                + $"and the time of that change is unknown; {ChooseRevisionHint}").ToException();
        }

        return version;
    }
}
