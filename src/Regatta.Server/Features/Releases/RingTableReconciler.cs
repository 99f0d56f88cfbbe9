using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Creates and deletes draft and ring tables to match the release plans of the staged tables that this node leads. Each pass compares
/// desired and actual state, so it also finishes a crashed node's work and rebuilds the rings of a restored table.
/// </summary>
internal sealed partial class RingTableReconciler(
    StagedTables staged, ServedTables served, ReleaseStateCommitter decisions, TableCatalogue catalogue, PrefilledTableCreator hiddenTables,
    IGroupHost groups, HistoryBreakProposer breaks, WriteGate gate, CallDeadlinePool deadlines, ServerOptions options, TimeProvider time,
    TableDeletionFence deletionFence, ILogger<RingTableReconciler> logger)
{
    private static readonly TimeSpan ReconcileInterval = TimeSpan.FromSeconds(1);

    public static bool IsBeingRemoved(ServedTable table, Decision decision) =>
        decision.Phase == ReleasePhase.Removing || decision.Table != table.Name;

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(ReconcileAsync, [served.TablesPublished, decisions.Committed], time, logger, stopping);

    private async Task<TimeSpan> ReconcileAsync(CancellationToken stopping)
    {
        ServedTableSet tables = served.Snapshot;
        IEnumerable<ServedTable> withRings = tables.Tables.Where(static table => StagedTableNames.IsRing(table.Name))
            .Select(ring => tables.Find(StagedTableNames.TableOf(ring.Name))).OfType<ServedTable>();
        foreach (ServedTable table in staged.All.Union(withRings)
            .Where(table => table.Group.LeaderNodeId == options.RaftNodeId && gate.CanWrite(table)))
        {
            using CallDeadline deadline = deadlines.StartUnlimited(stopping);
            try
            {
                while (NextTask(table, deadline) is not null)
                {
                    // Refresh this node's view of the ring tables first, and of the release plan second. In the other order, a newly
                    // created ring table could be missing from the plan that we see, and would be deleted as obsolete.
                    await decisions.CatchUpOnRingsAsync(table, deadline);
                    await decisions.RefreshReleaseStateAsync(table, deadline);
                    await (NextTask(table, deadline)?.Invoke() ?? Task.CompletedTask);
                }
            }
            catch (Exception e)
                when (e is ServerException or StorageException or IOException or TimeoutException or TableClosedException)
            {
                stopping.ThrowIfCancellationRequested();
                LogFailed(table.Name, e.Message);
                // Back off here, because a failed copy changes the catalogue, which would trigger the next pass at once.
                await Task.Delay(ReconcileInterval, time, stopping);
            }
        }

        return ReconcileInterval;
    }

    private Func<Task>? NextTask(ServedTable table, CallDeadline deadline)
    {
        if (catalogue.Find(table.Name)?.IncarnationNumber != table.Incarnation.Number)
            return null;
        Decision? decision = staged.GetDecision(table);
        if (decision is not null && IsBeingRemoved(table, decision))
            return () => UnstageAsync(table, decision, deadline);
        if (staged.GetRingTables(table).FirstOrDefault(ring => !IsPlanned(ring)) is { } obsolete)
            return () => DeleteAsync(obsolete, deadline);
        // Create the draft if it is missing. Skip this if the table's release plan was restored from a backup, because the draft is then
        // expected to be restored too. If that never happens, the next `release init` creates the draft.
        if (decision?.Planned > table.FirstRevision && catalogue.Find(StagedTableNames.DraftOf(table.Name)) is null)
            return () => CreateDraftOrRingTableAsync(table, StagedTableNames.DraftSuffix, slot: 0, deadline.Token);
        RingTarget? missing =
            decision?.Rings.FirstOrDefault(ring => catalogue.Find(StagedTableNames.RingOf(table.Name, ring.Name)) is null);
        if (missing is null)
            return null;
        return () => CreateDraftOrRingTableAsync(table, missing.Name, missing.Slot, deadline.Token);

        bool IsPlanned(ServedTable ring) => decision?.Rings.Any(target => staged.FindRing(table, target) == ring) == true;
    }

    /// <summary>Creates the draft or a ring table as a copy of the staged table.</summary>
    /// <param name="slot">
    /// 0 for the draft, or 1 to 31 for a ring table. Each slot uses different revision numbers, so that the rings' revisions never collide.
    /// </param>
    private async Task CreateDraftOrRingTableAsync(ServedTable table, string ring, int slot, CancellationToken cancellationToken)
    {
        string name = StagedTableNames.RingOf(table.Name, ring);
        await using ISnapshotFileSet copy =
            await groups.CheckpointTableAsync(table.Group.GroupId, table.Group.Reader.Revision, cancellationToken);
        AppliedState copied = copy.Manifest.Applied;
        long firstRevision = (table.Group.Reader.RevisionScheme with { RingSlot = slot }).NextRevision(copied.Revision);
        await hiddenTables.CreateAsync(
            new PrefilledTableSpec(
                name, firstRevision, Import: null, FillAsync, existing => Task.FromResult(existing is null ? null : AlreadyExistsError())),
            cancellationToken);
        LogCreated(name, copied.Revision);

        ServerError AlreadyExistsError() => new(ErrorKind.AlreadyExists,
            $"cannot create table '{name}' for the staged releases of '{table.Name}': a table with that name already exists");

        async Task FillAsync(PendingRestore restore, ITableGroup group)
        {
            await hiddenTables.InstallFilesAsync(group, copy, cancellationToken);
            ReleaseCommand command;
            using (StagedView view = new(group.Reader, new Incarnation(catalogue.HistoryId, restore.IncarnationNumber)))
            {
                if (!view.Staging.IsStaged)
                    throw StagedTables.NotStagedError(table.Name).ToException();
                command = slot == 0 ? RingCommands.Unstage(view) : RingCommands.InitializeRing(view, slot);
            }

            await PrefilledTableCreator.ProposeUntilRevisionAsync(
                group, firstRevision, () => group.ProposeAsync(command, cancellationToken).AsTask(), cancellationToken);
        }
    }

    private async Task UnstageAsync(ServedTable table, Decision decision, CallDeadline deadline)
    {
        if (decision.Table == table.Name && served.Snapshot.Find(StagedTableNames.DraftOf(table.Name)) is { } draft)
            await DeleteAsync(draft, deadline, decision.HasRemovableDraft ? decision.RemovableDraft : null);
        // Once staged releases are off, the table can use any revision number, including those that were reserved for its rings. Jump past
        // the highest ring revision first, so that no number is used twice. Add RevisionStride, because a ring table might still apply one
        // more command.
        long highestRevision = staged.GetRingTables(table).Select(static ring => ring.Group.Reader.Revision).Append(decision.Mark).Max();
        await breaks.EnsureBreakAboveRingsAsync(table, highestRevision + StagedRevisionScheme.RevisionStride, deadline);
        using StagedView view = StagedTables.OpenView(table);
        if (view.ReadDecision()?.Mark == decision.Mark)
            ThrowIfFailed(await table.Group.ProposeAsync(RingCommands.Unstage(view), deadline.Token), deadline);
    }

    private async Task DeleteAsync(ServedTable table, CallDeadline deadline, long? expectedRevision = null)
    {
        if (catalogue.Find(table.Name) is not { } entry || entry.IncarnationNumber != table.Incarnation.Number)
            return;
        await deletionFence.AnnounceDeletionAsync(entry, isDryRun: false, deadline.Token);
        if (expectedRevision is not null)
        {
            // Keep the draft if a client has written to it since revision expectedRevision. A write that commits after this check is
            // deleted with the draft, but is never acknowledged. AnnounceDeletionAsync has marked the draft for deletion, so
            // StagedWriteGuard fails that write.
            await table.Group.BarrierBeforeWriteAsync(deadline);
            if (MayHaveWritesAfter(table.Group.Reader, expectedRevision.Value))
                return;
        }

        ThrowIfFailed(await catalogue.DeleteAsync(entry, table.Group.Reader.Revision, deadline.Token), deadline);
    }

    /// <summary>A promotion also takes a revision of each table, but changes no key.</summary>
    private static bool MayHaveWritesAfter(ITableReader table, long revision)
    {
        long newest = table.Revision;
        IChangeReader changes = table.OpenChanges(Math.Min(revision, newest) + 1, ChangeParts.ChangesAndOrigin);
        while (revision < newest)
        {
            if (changes.Read(1) is not ChangelogRead.Records { Items: [var record, ..] })
                return true;
            if (ChangeCodec.Read(record.Record).Changes is not [Change.Epoch or Change.Break])
                return true;
            revision = record.Revision;
        }

        return false;
    }

    private static void ThrowIfFailed(in ProposalOutcome outcome, CallDeadline deadline)
    {
        if (outcome.Result is null or NotLeaderSiteResult)
            throw RaftErrors.FromProposal(outcome, deadline);
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} created as a copy of its staged table at revision {Revision}")]
    private partial void LogCreated(string table, long revision);

    [LoggerMessage(LogLevel.Warning, "The draft and rings of table {Table} do not match its plan yet; the node tries again: {Reason}")]
    private partial void LogFailed(string table, string reason);
}
