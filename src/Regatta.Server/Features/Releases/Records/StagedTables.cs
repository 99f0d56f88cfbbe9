using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Releases.Records;

/// <summary>Finds this node's staged tables, their release state, and their ring tables (<c>TABLE@RING</c>). Thread-safe.</summary>
internal sealed class StagedTables(ServedTables served)
{
    private readonly ConditionalWeakTable<ServedTable, Tuple<long, Decision?>> _decisionCache = [];

    /// <summary>All staged tables that this node has finished syncing, excluding their ring tables.</summary>
    public IEnumerable<ServedTable> All =>
        served.Snapshot.Tables.Where(
            static table => table.Group.Reader.RevisionScheme is { IsStaged: true, IsRingCopy: false } && table.IsInitialSyncDone);

    public static StagedView OpenView(ServedTable table) => new(table.Group.Reader, table.Incarnation);

    public static ServerError NotStagedError(string name)
    {
        if (StagedTableNames.IsDraftOrRing(name))
            return new(ErrorKind.TableNotStaged,
                $"'{name}' is a draft or a ring of a table with staged releases; use the name '{StagedTableNames.TableOf(name)}'");
        return new(ErrorKind.TableNotStaged,
            $"table '{name}' does not use staged releases; set them up with `regatta release init {name} --plan FILE`");
    }

    /// <param name="ring">The ring's table. It must have finished its initial sync on this node.</param>
    public static RingState ReadRingState(ServedTable ring)
    {
        using StagedView view = OpenView(ring);
        return view.ReadRingState();
    }

    /// <summary>Returns null if the table is not staged. The result is shared and must not be modified.</summary>
    public Decision? GetDecision(ServedTable table)
    {
        if (!_decisionCache.TryGetValue(table, out Tuple<long, Decision?>? cached) || cached.Item1 != table.Group.Reader.Revision)
        {
            using StagedView view = OpenView(table);
            _decisionCache.AddOrUpdate(table, cached = new(view.KeyView.Revision, view.ReadDecision()));
        }

        return cached.Item2;
    }

    /// <summary>
    /// Waits until <c>condition</c> returns true. Calls it again whenever the named table, its draft or one of its rings changes.
    /// </summary>
    /// <returns>False if the wait was cancelled.</returns>
    public Task<bool> TryWaitUntilAsync(string name, Func<bool> condition, TimeProvider time, CancellationToken token) =>
        ChangeWaiter.TryWaitUntilAsync(
            waiter =>
            {
                waiter.Register(served.TablesPublished);
                foreach (ServedTable table in served.Snapshot.FindWithDraftAndRings(name))
                    table.SubscribeToInitialSync(waiter);
                return condition();
            },
            time, token);

    /// <summary>Returns all tables named <c>TABLE@RING</c> for the given table, including those of obsolete rings.</summary>
    public IEnumerable<ServedTable> GetRingTables(ServedTable table) =>
        served.Snapshot.FindWithDraftAndRings(table.Name).Where(static ring => StagedTableNames.IsRing(ring.Name));

    /// <summary>
    /// Whether <c>ring</c>, a copy of the staged table, can serve reads for the ring that <c>target</c> describes. The copy must have
    /// finished its initial sync, and must not be left over from an earlier release plan or from before a restore.
    /// </summary>
    public static bool CanServe(ServedTable ring, ServedTable table, RingTarget target)
    {
        if (!ring.IsInitialSyncDone)
            return false;
        StagedRevisionScheme staging = ring.Group.Reader.RevisionScheme;
        bool isOfCurrentPlan = staging.RingSlot == target.Slot
            && staging.StagedSinceRevision == table.Group.Reader.RevisionScheme.StagedSinceRevision;
        return isOfCurrentPlan && staging.RingForkRevision >= table.FirstRevision;
    }

    public ServedTable? FindRing(ServedTable table, RingTarget target) =>
        served.Snapshot.Find(StagedTableNames.RingOf(table.Name, target.Name)) is { } ring && CanServe(ring, table, target) ? ring : null;
}
