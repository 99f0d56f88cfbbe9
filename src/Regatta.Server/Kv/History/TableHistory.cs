using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Routing;
using Regatta.Tables;
using TableLogRequest = Regatta.Protocol.V1Ext.TableLogRequest;
using TableLogResponse = Regatta.Protocol.V1Ext.TableLogResponse;

namespace Regatta.Server.Kv.History;

/// <summary>Names the state that a table is compared with or reverted to: a revision, a time, or the content of another table.</summary>
internal abstract record EarlierState
{
    public sealed record AtRevision(long Revision) : EarlierState;

    /// <summary>The table's state at a wall-clock time.</summary>
    /// <param name="Milliseconds">Unix time in milliseconds.</param>
    public sealed record AtTime(long Milliseconds) : EarlierState;

    /// <summary>The content of another table, such as one that was restored from a backup.</summary>
    public sealed record OfTable(string Name) : EarlierState;
}

/// <summary>
/// Compares a table with an earlier state, or reverts the table to that state. Also lists the change history of a table or of a single key.
/// Thread-safe.
/// </summary>
internal sealed class TableHistory(
    Authorizer access, ServedTables tables, ISiteCalls site, WriteGate gate, PastComparison comparison, ReadScheduler scheduler,
    WriteOrigins origins, ReadOnlyCheck readOnly, QuotaCheck quotas, RingAlias alias, CallDeadlines deadlines, TimeProvider time,
    Sessions sessions, LogPages log)
{
    private const int PageBytes = 1 << 20;

    private static readonly ServerError NoState = ServerError.Invalid(
        "the request does not say what to revert to or compare with; specify a revision, a time or another table");
    private static readonly ServerError Elsewhere = ServerError.Precondition(
        "this site cannot revert a whole table; send the request to a node of the leader site");

    /// <summary>Streams the keys that differ between the table and an earlier state, in pages. Always yields at least one page.</summary>
    public async IAsyncEnumerable<(ReplyHeader Header, PastDifference Page)> CompareAsync(Call call, ByteString name, EarlierState? state)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredToRead(name, state));
        ServedTable table = tables.Get(name);
        ServedTable source = await CurrentSourceAsync(call, table);
        PastDifference? found = await FindAsync(source, state, Compared.PresentValues, call.Cancellation);
        // All differences stay in memory until the client has read the last page. If they do not fit, drop them during the wait.
        long held = Math.Min(found.Keys.Sum(static one => one.Bytes + PageSize.RecordBytes), call.Memory.MaxReplyBytes);
        if (held > IReplyMemory.Small && !call.Memory.TryTakeReply(held))
        {
            found = null;
            await call.Memory.TakeReplyAsync(held, call.Cancellation);
        }

        found ??= await FindAsync(source, state, Compared.PresentValues, call.Cancellation);

        List<KeyDifference> page = [];
        long bytes = 0;
        foreach (KeyDifference one in found.Keys)
        {
            page.Add(one);
            if ((bytes += one.Bytes) < PageBytes)
                continue;
            reauthorize();
            yield return (table.Header(found.Now), found with { Keys = page });
            (page, bytes) = ([], 0);
        }

        reauthorize();
        yield return (table.Header(found.Now), found with { Keys = page });
    }

    /// <summary>Reverts the table to an earlier state, in a single new revision.</summary>
    /// <param name="plannedAt">
    /// The revision at which the caller previewed the revert, or null for the current revision. Keys that changed after it are not
    /// reverted.
    /// </param>
    /// <returns>The reply header and the keys that were reverted.</returns>
    public async Task<(ReplyHeader Header, PastDifference Reverted)> RevertAsync(
        Call call, ByteString name, EarlierState? state, long? plannedAt)
    {
        access.Authorize(
            call, [.. RequiredToRead(name, state), new RequiredAccess(AccessRights.Write, name.ToStringUtf8(), RequiredAccess.AllKeys)]);
        if (!gate.IsLeaderSite)
            throw Elsewhere.ToException();
        ServedTable table = gate.GetWritable(tables.Get(name));
        using CallDeadline deadline = deadlines.Start(call);
        await readOnly.ThrowIfReadOnlyAsync(table, deadline);
        await table.Group.BarrierAsync(deadline);
        await sessions.BeginAsync(call, name);
        PastDifference found;
        try
        {
            found = await FindAsync(table, state, Compared.Keys, deadline.Token);
            if (plannedAt < found.Now)
                found = await WithoutChangesAfterAsync(plannedAt.Value, found, table, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw Failures.GivenUp(deadline);
        }

        KeyDifference[] left = [.. found.Keys];
        while (left.Length > 0)
        {
            TableCommand revert = origins.Sign(Command(left), call);
            using IDisposable? room = await quotas.AdmitAsync(call, table, revert, deadline);
            ProposalOutcome outcome = await gate.ConfirmAsync(table.Group.ProposeAsync(revert, deadline.Token), deadline);
            if (outcome.Result is not TxnResult written)
                throw Failures.Proposal(outcome, deadline);
            if (written.Succeeded)
                return Reply(table.Header(written.Revision));
            // Some keys were written after the comparison. Leave those keys alone, and retry with the rest.
            left = [.. left.Where(one => ModRevision(table.Group.Reader, one.Key) == (one.Now?.Header.ModRevision ?? 0))];
        }

        return Reply(table.Header());

        (ReplyHeader, PastDifference) Reply(ReplyHeader header)
        {
            sessions.Note(call, name, header);
            return (header, found with { Keys = left });
        }
    }

    /// <summary>
    /// Streams a key's changes in pages, oldest first. Each comes with an upper bound on its write time, or null if unknown.
    /// </summary>
    public async IAsyncEnumerable<(KeyChange Change, DateTimeOffset? Time)[]> KeyAsync(Call call, ByteString name, ReadOnlyMemory<byte> key)
    {
        Action reauthorize = access.AuthorizeStream(call, new RequiredAccess(AccessRights.Read, name.ToStringUtf8(), KeyRange.Single(key)));
        ITableReader reader = (await CurrentSourceAsync(call, tables.Get(name))).Group.Reader;
        await call.Memory.TakeToReadAsync(call.Cancellation);
        KeyHistory history = new(reader, key, from: 1);
        List<KeyChange> found = [];
        IReadOnlyList<RevisionTime> times = reader.Times;
        long oldest = reader.ReadChain(reader.Revision).Oldest;
        bool isDone = false;
        bool hasFound = false;
        while (!isDone)
        {
            await scheduler.RunAsync(
                _ =>
                {
                    isDone = !history.Advance(PageBytes, found);
                    return isDone || found.Count > 0;
                },
                isLarge: true, call.Cancellation);
            // If the key exists but its last write is older than the changelog, report its current record as the only change.
            if (isDone && !hasFound && found.Count == 0 && reader.Get(key.Span, withValue: true) is { Found: true } present)
                found.Add(new KeyChange(present.Header.ModRevision, new KeyRecord(key, present.Header, present.Value), null));
            if (found.Count == 0)
                continue;
            hasFound = true;
            reauthorize();
            yield return [.. found.Select(change => (change, RevisionTimes.TimeOf(change.Revision, times, oldest)))];
            found.Clear();
        }
    }

    /// <summary>One page of the table's revisions, newest first.</summary>
    public async Task<TableLogResponse> LogAsync(Call call, TableLogRequest request)
    {
        KeyRange keys = KeyRange.WithPrefix(request.Prefix.Memory);
        access.Authorize(call, new RequiredAccess(AccessRights.Read, request.Table.ToStringUtf8(), keys));
        return await log.ReadAsync(call, (await CurrentSourceAsync(call, tables.Get(request.Table))).Group.Reader, request);
    }

    /// <summary>Throws if clients cannot write to the table, because it is staged or being imported.</summary>
    public async Task ThrowIfReadOnlyAsync(Call call, ByteString name)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await readOnly.ThrowIfReadOnlyAsync(tables.Get(name), deadline);
    }

    /// <summary>
    /// Builds the transaction that reverts the keys. It applies only if none of them has changed since the differences were computed.
    /// </summary>
    public static TxnCommand Command(IReadOnlyList<KeyDifference> keys) => new(
        [.. keys.Select(static one => new Compare(
            KeyRange.Single(one.Key), CompareOperator.Equal, CompareTarget.ModRevision, default, one.Now?.Header.ModRevision ?? 0))],
        [.. keys.Select(static TxnOp (one) => one.Then is { } then
            ? new TxnOp.Put(one.Key, then.Value, WantPrevious: false)
            : new TxnOp.DeleteRange(KeyRange.Single(one.Key), WantPrevious: false, WantCount: false))],
        []);

    private static long ModRevision(ITableReader table, ReadOnlyMemory<byte> key) =>
        table.Get(key.Span, withValue: false) is { Found: true } read ? read.Header.ModRevision : 0;

    private static RequiredAccess[] RequiredToRead(ByteString table, EarlierState? state) => state is EarlierState.OfTable other
        ? [RequiredAccess.ReadAll(table.ToStringUtf8()), RequiredAccess.ReadAll(other.Name)]
        : [RequiredAccess.ReadAll(table.ToStringUtf8())];

    /// <summary>
    /// Runs a read barrier and returns the table to read from. For a staged table, returns the table that stores the content of this site's
    /// ring.
    /// </summary>
    private async Task<ServedTable> CurrentSourceAsync(Call call, ServedTable table)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await table.Group.BarrierAsync(deadline);
        ServedTable source = alias.Serving(table);
        if (source != table)
            await source.Group.BarrierAsync(deadline);
        return source;
    }

    private async Task<PastDifference> WithoutChangesAfterAsync(
        long revision, PastDifference found, ServedTable table, CancellationToken token)
    {
        // Exclude the keys that changed after the given revision. A deleted key has no mod revision to check, so find deletions by
        // comparing the table with its state at that revision.
        PastDifference since = await comparison.WithRevisionAsync(table.Group.Reader, revision, Compared.LeasedKeys, token);
        HashSet<ReadOnlyMemory<byte>> changed = new(since.Keys.Select(static one => one.Key), KeyComparer.Instance);
        return found with { Keys = [.. found.Keys.Where(one => !(one.Now?.Header.ModRevision > revision) && !changed.Contains(one.Key))] };
    }

    private async Task<PastDifference> FindAsync(ServedTable table, EarlierState? state, Compared compared, CancellationToken token)
    {
        switch (state)
        {
            case EarlierState.AtRevision at when !table.Group.Reader.Staging.Owns(at.Revision):
                throw ServerError.OtherRing(at.Revision).ToException();
            case EarlierState.AtRevision at:
                return await comparison.WithRevisionAsync(table.Group.Reader, at.Revision, compared, token);
            case EarlierState.AtTime at:
                return await comparison.WithRevisionAsync(
                    table.Group.Reader, await RevisionAtAsync(table, at.Milliseconds, token), compared, token);
            case EarlierState.OfTable of:
                ServedTable other = tables.Get(ByteString.CopyFromUtf8(of.Name));
                BarrierOutcome barrier = await other.Group.ReadBarrierAsync(token);
                if (!barrier.Succeeded)
                    throw new ServerError(ErrorKind.Unavailable, $"table '{other.Name}' cannot be read now: {barrier.Reason}")
                        .ToException();
                return await comparison.WithTableAsync(table.Group.Reader, other.Group.Reader, compared, token);
            default:
                throw NoState.ToException();
        }
    }

    private async Task<long> RevisionAtAsync(ServedTable table, long milliseconds, CancellationToken token)
    {
        if (milliseconds / 1000 > time.GetUtcNow().ToUnixTimeSeconds())
            throw ServerError.Invalid($"the requested time is in the future; this node's clock shows {time.GetUtcNow():u}").ToException();
        if (milliseconds < 0)
            throw ServerError.Invalid("the requested time must not be before 1970").ToException();
        DateTimeOffset asked = DateTimeOffset.FromUnixTimeMilliseconds(milliseconds);
        long[] known = await Task.WhenAll(site.Members.Select(node => site.RevisionAtAsync(node, table, asked, token)));
        long revision = await RefineAsync(table.Group.Reader, Math.Min(known.Max(), table.Group.Reader.Revision), milliseconds, token);
        return revision > 0 ? revision : throw ServerError.Precondition(
            table.Group.Reader.Times is [var first, ..]
                ? $"that time is too far back: the changelog begins at {first.Time.UtcDateTime:yyyy-MM-dd'T'HH:mm:ss'Z'}; "
                    + "restore a backup under another name, and pass that name to `regatta table revert --like`"
                : "the changelog has no timestamp that old; name a revision instead of a time").ToException();
    }

    /// <summary>
    /// Finds the last revision written at or before the given time, by scanning the changelog forward from an estimate. The estimate is
    /// coarse, because nodes record which revision is current only about once a minute.
    /// </summary>
    private async Task<long> RefineAsync(ITableReader table, long revision, long milliseconds, CancellationToken token)
    {
        IChangeReader changes = table.OpenChanges(Math.Max(revision + 1, table.ReadChain(table.Revision).Oldest), ChangeParts.Effects);
        await scheduler.RunAsync(
            _ =>
            {
                if (changes.Read(PageBytes) is not ChangelogRead.Records { Items: var records })
                    return true;
                foreach (StoredChange record in records)
                {
                    if (ChangeCodec.ReadOrigin(record.Record) is not { } origin)
                        continue;
                    if (origin.Time > milliseconds)
                        return true;
                    revision = record.Revision;
                }

                return false;
            },
            isLarge: true, token);
        return revision;
    }
}
