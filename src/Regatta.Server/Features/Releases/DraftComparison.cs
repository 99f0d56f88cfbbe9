using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Kv.Reads;

namespace Regatta.Server.Features.Releases;

/// <summary>The unreleased changes of a draft.</summary>
/// <param name="Revision">The draft's revision.</param>
/// <param name="GuardViolations">Messages that describe which of the table's pre-release checks the changes fail.</param>
/// <param name="HotfixedKeys">The changed keys that are left out of the release because they have a hotfix.</param>
internal sealed record DraftChanges(
    long Revision, IReadOnlyList<ValueChange> Changes, IReadOnlyList<string> GuardViolations, IReadOnlyList<ByteString> HotfixedKeys);

/// <summary>Compares a draft table with the last completed release. Scans both in full, so it needs no changelog. Thread-safe.</summary>
internal sealed class DraftComparison(ServedTables served, ReadScheduler scheduler, ISchemaEvaluator evaluator)
{
    // A release's size is limited because it must fit into one Raft entry and one replication message.
    private const int MaxReleaseKeys = 100_000;
    private const int MaxReleaseBytes = 16 << 20;

    private const int ScanStepBytes = 1 << 20;

    private readonly SchemaGuard _schemaGuard = new(evaluator);

    // A comparison holds all changes in memory, and any reader can ask for one.
    private SemaphoreSlim CompareLock { get; } = new(1);

    /// <summary>Creates a comparison with a turn and a child process of its own, whose calls do not delay this one's.</summary>
    public DraftComparison CreateWithOwnWorker() => new(served, scheduler, evaluator);

    /// <param name="bytes">The total size of the changed keys and their old and new values.</param>
    /// <exception cref="ServerException">The changes are too many or too large for one release.</exception>
    public static void ThrowIfTooLarge(int keyCount, long bytes)
    {
        if (keyCount > MaxReleaseKeys)
            throw TooLarge($"it changes more than {MaxReleaseKeys} keys");
        if (bytes > MaxReleaseBytes)
            throw TooLarge($"its keys and their old and new values exceed {MaxReleaseBytes >> 20} MiB");

        static ServerException TooLarge(string excess) =>
            ServerError.FailedPrecondition($"the release is too large: {excess}; split the changes into several releases").ToException();
    }

    /// <returns>The staged table's draft, or null if the draft is still being created or the table was restored without it.</returns>
    /// <exception cref="ServerException">This node cannot serve the draft.</exception>
    public ServedTable? FindDraft(string table)
    {
        ByteString name = ByteString.CopyFromUtf8(StagedTableNames.DraftOf(table));
        return served.Find(name) is null && served.Snapshot.FindFault(name.Span) is null ? null : served.Get(name);
    }

    /// <param name="decision">The release state that was read from <paramref name="table"/>.</param>
    /// <param name="writes">Compares the draft as if these keys had their new values.</param>
    public async Task<DraftChanges> CompareAsync(
        StagedView table, Decision decision, IReadOnlyList<ValueChange> writes, CallDeadline deadline)
    {
        ServedTable draft = FindDraft(decision.Table) ?? throw ServerError.FailedPrecondition(
            $"the draft table '{StagedTableNames.DraftOf(decision.Table)}' does not exist; "
            + $"restore it from a backup, or create a new draft with `regatta release init {decision.Table} --plan FILE`").ToException();
        TxnCommand write = new([], [.. writes.Select(static change => StagedView.PutOrDelete(change.Key, change.NewValue()))], []);
        RequestValidation.ThrowIfMalformed(ByteString.CopyFromUtf8(draft.Name), write);
        RequestValidation.ThrowIfOverLimits(write, draft.RequestLimits);
        await draft.Group.BarrierBeforeWriteAsync(deadline);
        await CompareLock.WaitAsync(deadline.Token);
        try
        {
            return await ScanAsync(table, draft, decision, writes, deadline);
        }
        finally
        {
            CompareLock.Release();
        }
    }

    private async Task<DraftChanges> ScanAsync(
        StagedView table, ServedTable draft, Decision decision, IReadOnlyList<ValueChange> writes, CallDeadline deadline)
    {
        using ITableView view = draft.Group.Reader.OpenView();
        List<ValueChange> changes = [];
        long bytes = 0;
        HashSet<ByteString> writtenKeys = [.. writes.Select(static write => write.Key)];
        using ViewComparison comparison = new(table.KeyView, view, (before, after) =>
        {
            ValueChange change = ReleaseValueChanges.FromRecords(before, after);
            if (!writtenKeys.Contains(change.Key))
                Add(change);
        });
        await scheduler.RunAsync(_ => comparison.Advance(ScanStepBytes), isLarge: false, deadline.Token);
        // As in a transaction, the last write to a key wins.
        foreach (ValueChange write in writes.Reverse().DistinctBy(static write => write.Key))
        {
            ByteString? released = table.Get(write.Key);
            if (released != write.NewValue())
                Add(ReleaseMessageExtensions.CreateChange(write.Key, released, write.NewValue()));
        }

        changes.Sort(static (left, right) => left.Key.Span.SequenceCompareTo(right.Key.Span));
        HashSet<ByteString> hotfixed = decision.HotfixedKeys();
        ByteString[] excludedKeys = [.. changes.Select(static change => change.Key).Where(hotfixed.Contains)];
        changes.RemoveAll(change => hotfixed.Contains(change.Key));
        List<ValueChange> unwritten = changes.FindAll(change => !writtenKeys.Contains(change.Key));
        IAsyncEnumerable<string> violations = LostHotfixes(decision, unwritten, view, draft.Group.Reader.Break).ToAsyncEnumerable()
            .Concat(ReleaseGuardChecks.FindViolationsAsync(
                decision.Plan, changes, (comparison.FirstViewKeyCount, comparison.FirstViewBytes), _schemaGuard, deadline.Token));
        return new DraftChanges(view.Revision, changes, await ReleaseGuardChecks.TruncateListAsync(violations), excludedKeys);

        void Add(ValueChange change)
        {
            changes.Add(change);
            ThrowIfTooLarge(changes.Count, bytes += change.CalculateSize());
        }
    }

    /// <summary>
    /// Returns a message for each hotfix that is missing from the draft, because releasing the draft would accidentally undo it. A hotfix
    /// can be missing if the disk was full when it was written, or if it was lost in a history break.
    /// </summary>
    private static IEnumerable<string> LostHotfixes(
        Decision decision, List<ValueChange> changes, ITableView draft, HistoryBreak historyBreak)
    {
        return decision.Hotfixes.Where(IsLost).Select(static fix =>
            $"the draft lost the hotfix of {TextExcerpt.Quoted(fix.Key)}, so releasing it would undo the hotfix; "
            + "write that key to the draft again");

        bool IsLost(Hotfix fix)
        {
            bool mayBeMissing = fix.MissedDraft || historyBreak.MaySkip(fix.DraftRevision);
            if (!mayBeMissing || !changes.Exists(change => change.Key == fix.Key))
                return false;
            bool wasWrittenSince = draft.TryGetHeader(fix.Key.Span, out RecordHeader header) && header.ModRevision > fix.DraftRevision;
            return !wasWrittenSince;
        }
    }
}
