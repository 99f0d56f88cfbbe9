using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Operations.Imports;

/// <summary>
/// Serves <c>regatta import --replace</c>: builds a table's files from sorted records, and restores the table from them. Until the last
/// record has come, only this node's scratch directory changes, and the table is frozen. Thread-safe.
/// </summary>
/// <remarks>See docs/design/storage.md#restoring-or-replacing-a-table.</remarks>
internal sealed class TableReplacements(
    TableImports imports, TableInstaller installer, IRestoreGuard guard, TableCatalogue catalogue, IGroupHost groups,
    HistoryBreakProposer breaks, IWriteLimiter limiter, ReadScheduler scheduler, CallDeadlinePool deadlines, ServerOptions options,
    PrefilledTableCreator creator, TableFreezer freezer, TimeProvider time)
{
    /// <summary>Each build holds the index and filter of one file in memory.</summary>
    private const int MaxConcurrentBuilds = 4;

    private int _activeBuildCount;

    /// <param name="accept">Tells the client to send its records. Not called if the first request is also the last.</param>
    /// <exception cref="ServerException">Nothing was changed, unless the status is UNKNOWN.</exception>
    /// <exception cref="IOException">The site cannot store the table now; nothing was changed.</exception>
    public async Task<ReplaceResponse> ReplaceAsync(
        Call call, ReplaceRequest first, Func<ReplaceResponse, Task> accept, Func<CancellationToken, Task<ReplaceRequest>> receive,
        CancellationToken cancellationToken)
    {
        ReplaceTable table = first.Table;
        CatalogueTable? old = await CheckAndFindTargetAsync(call, table, cancellationToken);
        await using TableFreeze freeze =
            table.DryRun ? freezer.None() : await freezer.JoinOrBeginAsync(table.Name, table.Freeze, cancellationToken);
        MissingKeyCounter? missing = null;
        if (old is not null && table.MaxDeletePercent < 100)
            missing = await CreateMissingKeyCounterAsync(call, old);
        Limits limits = options.LimitsOf(table.Name);
        ReplacementRecordValidator records = new(limits, breaks.GetBreakRevision(installer.HighestKnownRevision(table.Name), bump: 0));
        ReplaceResponse reply =
            new() { Incarnation = old?.IncarnationNumber ?? 0, MaxKeyBytes = limits.MaxKeyBytes, MaxValueBytes = limits.MaxValueBytes };
        receive = imports.AdmitEach(call, table.Name, receive);
        if (table.DryRun)
        {
            await creator.ThrowIfCannotCreateAsync(table.Name, cancellationToken);
            await ReadPagesAsync(cancellationToken).LastAsync(cancellationToken);
        }
        else
        {
            await using ISnapshotFileSet files = await BuildAsync(records.Revision, ReadPagesAsync(cancellationToken), cancellationToken);
            (reply.Incarnation, reply.Revision) = await InstallAsync(call, table.Name, old, records, files, freeze, cancellationToken);
        }

        reply.Records = records.Count;
        if (old is null || missing is not null)
            reply.Deleted = missing?.MissingCount ?? 0;
        return reply;

        async IAsyncEnumerable<IReadOnlyList<ImportedRecord>> ReadPagesAsync([EnumeratorCancellation] CancellationToken token)
        {
            if (!first.Last)
                await accept(reply.Clone());
            for (ReplaceRequest request = first; ; request = await freeze.AwaitClientAsync(receive(token)))
            {
                long bytesBefore = records.TotalBytes;
                List<ImportedRecord> page = records.ValidateAndConvert(request);
                ThrowIfOutdated(table.Name, old, catalogue.Find(table.Name), records);
                freeze.ThrowIfEnded();
                if (missing is not null)
                    await missing.CountThroughPageAsync(page, request.Last, token);
                if (!table.DryRun && page.Count > 0)
                    await WaitForWriteRateAsync(call, records.TotalBytes - bytesBefore, token);
                yield return page;
                if (request.Last)
                    break;
            }

            if (missing is not null && missing.MissingCount * 100 > missing.ScannedKeyCount * table.MaxDeletePercent)
                throw TooManyDeletesError(table, missing);
        }
    }

    /// <summary>Waits instead of refusing, because a refusal would discard the whole upload.</summary>
    private async Task WaitForWriteRateAsync(Call call, long bytes, CancellationToken cancellationToken)
    {
        while (limiter.ChargeRate(call, bytes) is { Ticks: > 0 } wait)
            await Task.Delay(wait, time, cancellationToken);
    }

    /// <returns>The table to replace, or null if there is none.</returns>
    private async Task<CatalogueTable?> CheckAndFindTargetAsync(Call call, ReplaceTable table, CancellationToken cancellationToken)
    {
        call.AuditDetail = DescribeForAudit(call, table);
        if (StagedTableNames.IsDraftOrRing(table.Name) && TableName.Validate(StagedTableNames.TableOf(table.Name)) is null)
            throw StagedError(StagedTableNames.TableOf(table.Name));
        imports.Admit(call, table.Name, isAudited: true);
        breaks.ThrowIfClockIsWrong(bump: 0);
        if (groups.DiskShortage is { } shortage)
            throw new ServerException(ErrorKind.DiskFull, $"the table cannot be replaced until disk space is freed: {shortage}");
        using (CallDeadline deadline = deadlines.Start(call))
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        CatalogueTable? old = catalogue.Find(table.Name);
        if (table.HasIncarnation && table.Incarnation != (old?.IncarnationNumber ?? 0))
            throw ReplacedError(table.Name);
        await ThrowIfReadOnlyAsync(old, cancellationToken);
        return old;
    }

    private static string? DescribeForAudit(Call call, ReplaceTable table)
    {
        if (table.DryRun)
            return "dry run";
        return call.CommitMessage is { Length: > 0 } message ? $"message: {message}" : null;
    }

    private async Task<MissingKeyCounter> CreateMissingKeyCounterAsync(Call call, CatalogueTable old)
    {
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            return new MissingKeyCounter((await imports.WaitUntilServedAsync(old, deadline)).Group.Reader, scheduler);
        }
        catch (OperationCanceledException)
        {
            throw RaftErrors.ExpiredBeforeWrite(deadline);
        }
    }

    private async Task<ISnapshotFileSet> BuildAsync(
        long revision, IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages, CancellationToken cancellationToken)
    {
        // The new keys result from no earlier revision, so a read with such a min_revision must be refused.
        HistoryBreak skipsAll = new(revision, RevisionBeforeBreak: 0, EarlierBreakRevision: 0);
        try
        {
            if (Interlocked.Increment(ref _activeBuildCount) <= MaxConcurrentBuilds)
                return await groups.BuildSnapshotAsync(catalogue.Incarnation, revision, epoch: default, skipsAll, pages, cancellationToken);
            throw new ServerException(ErrorKind.Overloaded, $"this node is replacing {MaxConcurrentBuilds} tables already; wait for one");
        }
        finally
        {
            Interlocked.Decrement(ref _activeBuildCount);
        }
    }

    private async Task<(long Incarnation, long Revision)> InstallAsync(
        Call call, string name, CatalogueTable? old, ReplacementRecordValidator records, ISnapshotFileSet files, TableFreeze freeze,
        CancellationToken cancellationToken)
    {
        long revision = 0;
        await ThrowIfReadOnlyAsync(catalogue.Find(name), cancellationToken);
        long incarnation = await installer.InstallAsync(
            new RestoreTable { Name = name, Replace = true }, files, freeze, () => imports.Admit(call, name, isAudited: false),
            Customize, cancellationToken);
        return (incarnation, revision);

        PrefilledTableSpec Customize(PrefilledTableSpec plan)
        {
            revision = plan.FirstRevision;
            return plan with
            {
                ValidateAsync = async current =>
                {
                    await ThrowIfReadOnlyAsync(current, cancellationToken);
                    ThrowIfOutdated(name, old, current, records);
                    return await plan.ValidateAsync(current);
                },
            };
        }
    }

    private async Task ThrowIfReadOnlyAsync(CatalogueTable? table, CancellationToken cancellationToken)
    {
        if (table is { IsImporting: true })
            throw ServerError.FailedPrecondition(
                $"cannot replace table '{table.Name}', because its migration is not finished; run `regatta migrate finish`").ToException();
        if (table is not null && await guard.ProtectsAsync(table, cancellationToken))
            throw StagedError(table.Name);
    }

    /// <summary>The checks that run for each page, and again before the switch.</summary>
    private void ThrowIfOutdated(string name, CatalogueTable? old, CatalogueTable? current, ReplacementRecordValidator records)
    {
        if (current?.IncarnationNumber != old?.IncarnationNumber)
            throw ReplacedError(name);
        // Otherwise a compare with the mod revision of an old value could match a new one.
        if (installer.HighestKnownRevision(name) >= records.Revision)
            throw AbortedError($"writes or a recovery have moved table '{name}' past the revision that was chosen for the new keys");
        limiter.ThrowIfTooLarge(name, records.TotalBytes);
    }

    private static ServerException ReplacedError(string name) =>
        AbortedError($"another request has created, replaced or deleted table '{name}'");

    private static ServerException AbortedError(string cause) =>
        new(ErrorKind.Aborted, $"{cause}, so nothing was replaced; check the table, then try again", WriteOutcome.NotApplied);

    private static ServerException StagedError(string name) => new(
        ErrorKind.TableStaged,
        $"a table that uses staged releases cannot be replaced, nor can its draft; import into '{StagedTableNames.DraftOf(name)}' without "
            + $"--replace, then run `regatta release start {name}`");

    private static ServerException TooManyDeletesError(ReplaceTable table, MissingKeyCounter missing) => ServerError.FailedPrecondition(
        $"the input lacks {missing.MissingCount} of the {missing.ScannedKeyCount} keys of table '{table.Name}', which is more than "
            + $"{table.MaxDeletePercent} %; nothing was changed. Check that the input is complete; if it is, "
            + $"add --max-delete-percent {((missing.MissingCount * 100) + missing.ScannedKeyCount - 1) / missing.ScannedKeyCount}")
            .ToException();
}
