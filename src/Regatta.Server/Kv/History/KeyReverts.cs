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

/// <summary>
/// Reverts one key to an earlier value. The revert is an ordinary conditional write, so it works at any site. Thread-safe.
/// </summary>
internal sealed class KeyReverts(
    Authorizer access, ReadPipeline reads, WritePipeline writes, TableHistory history, ServedTables tables, TimeProvider time)
{
    private const string Choose = "choose a revision from `regatta kv history`";

    private static readonly ServerError Changed =
        new(ErrorKind.ConditionFailed,
            "cannot revert: another write changed the key after the revert was planned; nothing was written; "
            + "check the new value with `regatta kv history` before you try again");

    /// <summary>Returns what <see cref="RevertAsync"/> would change, without writing anything.</summary>
    /// <param name="state">The state to revert to, or null for the state before the key's last change.</param>
    /// <param name="plannedAt">The call fails if the key has changed after this revision. Null means the current revision.</param>
    public async Task<(ReplyHeader Header, PastDifference Found)> CompareAsync(
        Call call, ByteString table, ReadOnlyMemory<byte> key, EarlierState? state, long? plannedAt)
    {
        if (state is EarlierState.OfTable)
            throw ServerError.Invalid("a single key cannot be reverted to match another table; give a revision or a time").ToException();
        // The values stay in memory during the later steps. Authorize first, so that a stranger cannot reserve memory.
        access.Authorize(call, new RequiredAccess(AccessRights.Read, table.ToStringUtf8(), KeyRange.Single(key)));
        await call.Memory.TakeToReadAsync(call.Cancellation);
        // Use a session, so that the later steps fail if the table is recreated in between and its revisions are no longer comparable.
        call.Session ??= SessionToken.Empty;
        Query.Paged query = new(new RangeQuery(KeyRange.Single(key), Limit: 0, KeysOnly: false, CountOnly: false), At: 0);
        ReadResult read = await reads.ExecuteAsync(call, table, query, new Recency(ReadConsistency.Global) { ComparesHistory = true });
        long revision = read.Header.Revision;
        // Wait until this node has the revision of the global read, because a follower site can lag.
        await reads.ExecuteAsync(call, table, query, new Recency(ReadConsistency.Local, revision));
        await history.ThrowIfReadOnlyAsync(call, table);
        if (state is EarlierState.AtRevision asked && asked.Revision > revision)
            throw new ServerException(ErrorKind.FutureRevision,
                $"cannot revert: revision {asked.Revision} is in the future (the table is at revision {revision}); {Choose}");
        if ((state as EarlierState.AtTime)?.Milliseconds / 1000 > time.GetUtcNow().ToUnixTimeSeconds())
            throw new ServerException(ErrorKind.FutureRevision,
                $"cannot revert to a time in the future (this node's clock shows {time.GetUtcNow():u}); use an earlier time, or {Choose}");
        if (state is EarlierState.AtRevision at && tables.Get(table).Group.Reader is { Break.Previous: > 0 } reader
            && reader.MayHaveGivenUp(at.Revision))
            throw ServerError.GivenUp(at.Revision, reader.Break).ToException();

        KeyChange earlier = await FindAsync(history.KeyAsync(call, table, key), state, revision, plannedAt);
        KeyDifference found = new(key, read.Page!.Records.FirstOrDefault(), earlier.Record);
        if (found is { Differs: true, IsLeased: true })
        {
            throw new ServerException(ErrorKind.KeyLeased, found.Now is { Header.Lease: not 0 }
                ? "cannot revert: the key has a lease, so it belongs to a running program; use `regatta kv put --lease` to change it"
                : $"cannot revert: the key had a lease at revision {earlier.Revision}, and restoring it would make it permanent; {Choose}");
        }

        return (read.Header, new PastDifference(revision, earlier.Revision, found.Differs ? [found] : [], Skipped: 0));
    }

    /// <summary>
    /// Reverts the key to the earlier state that <see cref="CompareAsync"/> finds. Writes nothing if the key changes in the meantime.
    /// </summary>
    public async Task<(ReplyHeader Header, PastDifference Reverted)> RevertAsync(
        Call call, ByteString table, ReadOnlyMemory<byte> key, EarlierState? state, long? plannedAt)
    {
        access.Authorize(call, new RequiredAccess(AccessRights.Write, table.ToStringUtf8(), KeyRange.Single(key)));
        (ReplyHeader Header, PastDifference Found) plan;
        try
        {
            plan = await CompareAsync(call, table, key, state, plannedAt);
        }
        catch (ServerException e)
        {
            throw e.Error.ToException(WriteOutcome.NotApplied);
        }

        if (plan.Found.Keys.Count == 0)
            return plan;
        WriteResult written = await writes.ExecuteAsync(call, table, TableHistory.Command(plan.Found.Keys));
        return written.Result is TxnResult { Succeeded: true }
            ? (written.Header, plan.Found)
            : throw Changed.ToException(WriteOutcome.NotApplied);
    }

    /// <summary>
    /// Finds the version of the key to revert to. That is the version it had at the revision or time given by <c>state</c>, or its second
    /// newest version if <c>state</c> is null. Ignores changes after <paramref name="revision"/>.
    /// </summary>
    private static async Task<KeyChange> FindAsync(
        IAsyncEnumerable<(KeyChange Change, DateTimeOffset? Time)[]> pages, EarlierState? state, long revision, long? plannedAt)
    {
        KeyChange? first = null, last = null, chosen = null;
        bool isTimeKnown = true;
        await foreach ((KeyChange change, DateTimeOffset? noted) in
            pages.SelectMany(static page => page).TakeWhile(one => one.Change.Revision <= revision))
        {
            long? written = change.Origin?.Time ?? noted?.ToUnixTimeMilliseconds();
            (chosen, isTimeKnown) = state switch
            {
                null => (last, true),
                EarlierState.AtRevision at when change.Revision <= at.Revision => (change, true),
                EarlierState.AtTime at when (written ?? 0) <= at.Milliseconds => (change, written > 0),
                _ => (chosen, isTimeKnown),
            };
            (first, last) = (first ?? change, change);
        }

        if (first is not { Revision: var oldest })
            throw new ServerException(ErrorKind.NoHistory,
                "nothing to revert to: the key does not exist, and the table's changelog has no history of it; "
                + "check the key and the table name, or look for the key in a backup");
        if (last?.Revision > plannedAt)
            throw Changed.ToException();
        KeyChange found = chosen ?? throw ServerError.Precondition(
            $"nothing to revert to: the key's available history starts at revision {oldest}. If the key was created at that revision, "
            + "delete the key instead; otherwise, look for the older value in a backup")
            .ToException();
        return isTimeKnown
            ? found
            : throw ServerError.Precondition(
                $"cannot tell which value the key had at that time: it changed at revision {found.Revision}, "
                + $"and the time of that change is unknown; {Choose}").ToException();
    }
}
