using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Routing;
using Regatta.Tables;
using TableLogRequest = Regatta.Protocol.V1Ext.TableLogRequest;
using TableLogResponse = Regatta.Protocol.V1Ext.TableLogResponse;

namespace Regatta.Server.Kv.History;

internal closed record DiffTarget
{
    /// <summary>Only the keys with this prefix count. Empty for the whole table.</summary>
    public ReadOnlyMemory<byte> Prefix { get; init; }

    public sealed record AtRevision(long Revision) : DiffTarget;

    /// <param name="UnixTimeMs">Unix time in milliseconds.</param>
    public sealed record AtTime(long UnixTimeMs) : DiffTarget;

    /// <summary>The content of another table, such as one that was restored from a backup.</summary>
    public sealed record OtherTable(string Name) : DiffTarget;
}

/// <summary>Compares a table with an earlier state, reverts it, and lists its history. Thread-safe.</summary>
internal sealed class TableHistory(
    Authorizer access, ServedTables tables, INodeAdminClient site, WriteGate gate, TableDiffer comparison, ReadScheduler scheduler,
    WriteOriginStamper origins, ReadOnlyCheck readOnly, IWriteLimiter limiter, IReadSources sources, CallDeadlinePool deadlines,
    TimeProvider time, SessionConsistency sessions, RevisionLogPager log, DryRunProposals dryRuns, FreezeCheck freezes)
{
    private const int PageBytes = 1 << 20;

    private static readonly ServerError MissingTargetError = ServerError.Invalid(
        "the request does not say what to revert to or compare with; specify a revision, a time or another table");
    private static readonly ServerError NotLeaderSiteError = ServerError.FailedPrecondition(
        "this site cannot revert a whole table; send the request to a node of the leader site");

    /// <summary>Streams the keys that differ between the table and an earlier state, in pages. Always yields at least one page.</summary>
    public async IAsyncEnumerable<(ReplyHeader Header, TableDifference Page)> CompareAsync(Call call, ByteString name, DiffTarget? state)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredReadAccess(name, state));
        ServedTable table = tables.Get(name);
        ServedTable source = await GetFreshSourceAsync(call, table);
        TableDifference? diff = await DiffAsync(source, state, ComparisonMode.WithCurrentValues, call.Cancellation);
        // All differences stay in memory until the client has read the last page. If they do not fit, drop them during the wait.
        long reservedBytes =
            Math.Min(diff.Keys.Sum(static entry => entry.KeyAndValueBytes + PageSize.RecordOverheadBytes), call.ReplyMemory.MaxReplyBytes);
        if (reservedBytes > IReplyMemoryBudget.MaxUnreservedBytes && !call.ReplyMemory.TryReserve(reservedBytes))
        {
            diff = null;
            await call.ReplyMemory.ReserveAsync(reservedBytes, call.Cancellation);
        }

        diff ??= await DiffAsync(source, state, ComparisonMode.WithCurrentValues, call.Cancellation);

        List<KeyDifference> page = [];
        long bytes = 0;
        foreach (KeyDifference entry in diff.Keys)
        {
            page.Add(entry);
            if ((bytes += entry.KeyAndValueBytes) < PageBytes)
                continue;
            reauthorize();
            yield return (table.Header(diff.CurrentRevision), diff with { Keys = page });
            (page, bytes) = ([], 0);
        }

        reauthorize();
        yield return (table.Header(diff.CurrentRevision), diff with { Keys = page });
    }

    /// <summary>Reverts the table to an earlier state, in a single new revision.</summary>
    /// <param name="previewRevision">
    /// The revision at which the caller previewed the revert, or null for the current revision. Keys that changed after it are not
    /// reverted.
    /// </param>
    /// <returns>The reply header and the keys that were reverted.</returns>
    public async Task<(ReplyHeader Header, TableDifference Reverted)> RevertAsync(
        Call call, ByteString name, DiffTarget? state, long? previewRevision)
    {
        access.Authorize(
            call, [.. RequiredReadAccess(name, state), new RequiredAccess(AccessRights.Write, name.DecodeName(), KeysOf(state))]);
        if (!gate.IsLeaderSite)
            throw NotLeaderSiteError.ToException();
        ServedTable table = gate.GetWritable(tables.Get(name));
        using CallDeadline deadline = deadlines.Start(call);
        await readOnly.ThrowIfReadOnlyAsync(table, deadline);
        freezes.ThrowIfFrozen(table);
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        await sessions.WaitForSessionTableAsync(call, name);
        TableDifference diff;
        try
        {
            diff = await DiffAsync(table, state, ComparisonMode.UnleasedKeys, deadline.Token);
            if (previewRevision < diff.CurrentRevision)
                diff = await WithoutChangesAfterAsync(previewRevision.Value, diff, table, state!.Prefix, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw RaftErrors.ExpiredBeforeWrite(deadline);
        }

        LabelRevert(call, state is DiffTarget.OtherTable other ? $"match table {other.Name}" : $"revision {diff.EarlierRevision}");
        KeyDifference[] remaining = [.. diff.Keys];
        while (remaining.Length > 0)
        {
            TableCommand revert = origins.Stamp(CreateRevertTxn(remaining), call);
            using IDisposable? reservation = await limiter.AdmitAsync(call, table, revert, deadline);
            await dryRuns.EndIfDryRunAsync(call, table.Group, revert, deadline);
            // Another site might have been promoted during the comparison.
            gate.ThrowUnlessWritable(table);
            CatalogueVersion admittedAt = freezes.ThrowIfFrozen(table);
            ProposalOutcome outcome =
                await gate.AwaitAndConfirmWitnessLeaseAsync(table.Group.ProposeAsync(revert, deadline.Token), deadline);
            TxnResult result = outcome.ResultOrThrow<TxnResult>(deadline);
            freezes.ThrowIfFrozenSince(table, admittedAt);
            if (result.Succeeded)
                return Reply(table.Header(result.Revision));
            // Some keys were written after the comparison. Leave those keys alone, and retry with the rest.
            remaining =
                [.. remaining.Where(entry => ModRevision(table.Group.Reader, entry.Key) == (entry.Current?.Header.ModRevision ?? 0))];
        }

        return Reply(table.Header());

        (ReplyHeader, TableDifference) Reply(ReplyHeader header)
        {
            sessions.Record(call, name, header);
            return (header, diff with { Keys = remaining });
        }
    }

    /// <summary>
    /// Streams a key's changes in pages, oldest first. Each comes with an upper bound on its write time, or null if unknown.
    /// </summary>
    /// <param name="since">The changes before the last one that is at or before this revision may be left out.</param>
    public async IAsyncEnumerable<(KeyChange Change, DateTimeOffset? Time)[]> ReadKeyHistoryAsync(
        Call call, ByteString name, ReadOnlyMemory<byte> key, long since)
    {
        Action reauthorize = access.AuthorizeStream(call, new RequiredAccess(AccessRights.Read, name.DecodeName(), KeyRange.Single(key)));
        ITableReader reader = (await GetFreshSourceAsync(call, tables.Get(name))).Group.Reader;
        await call.ReplyMemory.ReserveForReadAsync(call.Cancellation);
        KeyHistorySearch history = new(reader, key, since);
        List<KeyChange> changes = [];
        IReadOnlyList<RevisionTime> times = reader.RevisionTimes;
        long oldest = reader.ReadChainHash(reader.Revision).OldestRevision;
        bool isDone = false;
        bool hasChanges = false;
        while (!isDone)
        {
            await scheduler.RunAsync(
                _ =>
                {
                    isDone = !history.TrySearchMore(PageBytes, changes);
                    return isDone || changes.Count > 0;
                },
                isLarge: true, call.Cancellation);
            // If the key exists but its last write is older than the changelog, report its current record as the only change.
            if (isDone && !hasChanges && changes.Count == 0 && reader.Get(key.Span, withValue: true) is { Found: true } current)
                changes.Add(new KeyChange(current.Header.ModRevision, new KeyRecord(key, current.Header, current.Value), null));
            if (changes.Count == 0)
                continue;
            hasChanges = true;
            reauthorize();
            yield return [.. changes.Select(change => (change, RevisionTimes.TimeOf(change.Revision, times, oldest)))];
            changes.Clear();
        }
    }

    public async Task<TableLogResponse> ReadLogAsync(Call call, TableLogRequest request)
    {
        KeyRange keys = KeyRange.WithPrefix(request.Prefix.Memory);
        access.Authorize(call, new RequiredAccess(AccessRights.Read, request.Table.DecodeName(), keys));
        return await log.ReadAsync(call, (await GetFreshSourceAsync(call, tables.Get(request.Table))).Group.Reader, request);
    }

    public async Task ThrowIfReadOnlyAsync(Call call, ByteString name)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await readOnly.ThrowIfReadOnlyAsync(tables.Get(name), deadline);
    }

    /// <summary>Marks the call's write as a revert in the table's log, unless the caller's message leaves no room for that.</summary>
    public static void LabelRevert(Call call, string target)
    {
        string labelled = $"Revert to {target}" + (call.CommitMessage is { Length: > 0 } message ? $": {message}" : "");
        if (Encoding.UTF8.GetByteCount(labelled) <= RequestValidation.MaxCommitMessageBytes)
            call.CommitMessage = labelled;
    }

    /// <summary>The transaction applies only if no key has changed since the differences were computed.</summary>
    public static TxnCommand CreateRevertTxn(IReadOnlyList<KeyDifference> keys) => new(
        [.. keys.Select(static entry => new Compare(
            KeyRange.Single(entry.Key), CompareOperator.Equal, CompareTarget.ModRevision, default,
            entry.Current?.Header.ModRevision ?? 0))],
        [.. keys.Select(CreateRevertOp)],
        []);

    private static TxnOp CreateRevertOp(KeyDifference entry)
    {
        if (entry.Earlier is { } earlier)
            return new TxnOp.Put(entry.Key, earlier.Value, WantPrevious: false);
        return new TxnOp.DeleteRange(KeyRange.Single(entry.Key), WantPrevious: false, WantCount: false);
    }

    private static long ModRevision(ITableReader table, ReadOnlyMemory<byte> key) =>
        table.Get(key.Span, withValue: false) is { Found: true } read ? read.Header.ModRevision : 0;

    private static RequiredAccess[] RequiredReadAccess(ByteString table, DiffTarget? state)
    {
        RequiredAccess read = new(AccessRights.Read, table.DecodeName(), KeysOf(state));
        return state is DiffTarget.OtherTable other ? [read, read with { Table = other.Name }] : [read];
    }

    private static KeyRange KeysOf(DiffTarget? state) =>
        state is { Prefix.IsEmpty: false } ? KeyRange.WithPrefix(state.Prefix) : RequiredAccess.AllKeys;

    /// <summary>Runs a read barrier. For a staged table, returns this site's ring table.</summary>
    private async Task<ServedTable> GetFreshSourceAsync(Call call, ServedTable table)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        ServedTable source = sources.GetReadSource(table);
        if (source != table)
            await source.Group.ReadBarrierOrThrowAsync(deadline);
        return source;
    }

    private async Task<TableDifference> WithoutChangesAfterAsync(
        long revision, TableDifference diff, ServedTable table, ReadOnlyMemory<byte> prefix, CancellationToken token)
    {
        // Exclude the keys that changed after the given revision. A deleted key has no mod revision to check, so find deletions by
        // comparing the table with its state at that revision.
        TableDifference laterDiff =
            await comparison.CompareToRevisionAsync(table.Group.Reader, revision, prefix, ComparisonMode.WithLeasedKeys, token);
        HashSet<ReadOnlyMemory<byte>> changed = new(laterDiff.Keys.Select(static entry => entry.Key), KeyComparer.Instance);
        return diff with
        {
            Keys = [.. diff.Keys.Where(entry => !(entry.Current?.Header.ModRevision > revision) && !changed.Contains(entry.Key))],
        };
    }

    private async Task<TableDifference> DiffAsync(ServedTable table, DiffTarget? state, ComparisonMode mode, CancellationToken token)
    {
        switch (state)
        {
            case DiffTarget.AtRevision target when !table.Group.Reader.RevisionScheme.OwnsRevision(target.Revision):
                throw ServerError.OtherRing(target.Revision).ToException();
            case DiffTarget.AtRevision target:
                return await comparison.CompareToRevisionAsync(table.Group.Reader, target.Revision, target.Prefix, mode, token);
            case DiffTarget.AtTime target:
                return await comparison.CompareToRevisionAsync(
                    table.Group.Reader, await RevisionAtAsync(table, target.UnixTimeMs, token), target.Prefix, mode, token);
            case DiffTarget.OtherTable target:
                ServedTable other = tables.Get(ByteString.CopyFromUtf8(target.Name));
                BarrierOutcome barrier = await other.Group.ReadBarrierAsync(token);
                if (!barrier.Succeeded)
                    throw new ServerError(ErrorKind.Unavailable, $"table '{other.Name}' cannot be read now: {barrier.Reason}")
                        .ToException();
                return await comparison.CompareToTableAsync(table.Group.Reader, other.Group.Reader, target.Prefix, mode, token);
            default:
                throw MissingTargetError.ToException();
        }
    }

    private async Task<long> RevisionAtAsync(ServedTable table, long unixTimeMs, CancellationToken token)
    {
        if (unixTimeMs / 1000 > time.GetUtcNow().ToUnixTimeSeconds())
            throw ServerError.Invalid($"the requested time is in the future; this node's clock shows {time.GetUtcNow():u}").ToException();
        if (unixTimeMs < 0)
            throw ServerError.Invalid("the requested time must not be before 1970").ToException();
        DateTimeOffset requestedTime = DateTimeOffset.FromUnixTimeMilliseconds(unixTimeMs);
        long[] estimates = await Task.WhenAll(site.Members.Select(node => site.GetRevisionAtAsync(node, table, requestedTime, token)));
        long revision =
            await RefineRevisionAsync(table.Group.Reader, Math.Min(estimates.Max(), table.Group.Reader.Revision), unixTimeMs, token);
        if (revision > 0)
            return revision;
        if (table.Group.Reader.RevisionTimes is not [var first, ..])
            throw ServerError.FailedPrecondition(
                "the changelog has no timestamp that old; name a revision instead of a time").ToException();
        throw ServerError.FailedPrecondition(
            $"that time is too far back: the changelog begins at {first.Time.UtcDateTime:yyyy-MM-dd'T'HH:mm:ss'Z'}; "
                + "restore a backup under another name, and pass that name to `regatta table revert --like`").ToException();
    }

    /// <summary>
    /// Finds the last revision written at or before the given time, by scanning the changelog forward from an estimate. The estimate is
    /// coarse, because nodes record which revision is current only about once a minute.
    /// </summary>
    private async Task<long> RefineRevisionAsync(ITableReader table, long revision, long unixTimeMs, CancellationToken token)
    {
        IChangeReader changes =
            table.OpenChanges(Math.Max(revision + 1, table.ReadChainHash(table.Revision).OldestRevision), ChangeParts.ChangesAndOrigin);
        await scheduler.RunAsync(
            _ =>
            {
                if (changes.Read(PageBytes) is not ChangelogRead.Records { Items: var records })
                    return true;
                foreach (StoredChange record in records)
                {
                    if (ChangeCodec.ReadOrigin(record.Record) is not { } origin)
                        continue;
                    if (origin.UnixTimeMs > unixTimeMs)
                        return true;
                    revision = record.Revision;
                }

                return false;
            },
            isLarge: true, token);
        return revision;
    }
}
