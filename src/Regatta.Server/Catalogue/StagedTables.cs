using System.Runtime.CompilerServices;
using Regatta.Protocol.Peer;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Finds this node's staged tables and reads their release state. Also finds their ring tables: each ring's content is stored in a separate
/// table named <c>TABLE@RING</c>. Thread-safe.
/// </summary>
internal sealed class StagedTables(ServedTables served)
{
    private readonly ConditionalWeakTable<ServedTable, Tuple<long, Decision?>> _decisions = [];

    /// <summary>All staged tables that this node has finished syncing, excluding their ring tables.</summary>
    public IEnumerable<ServedTable> All =>
        served.Snapshot.Tables.Where(static table => table.Group.Reader.Staging is { IsStaged: true, IsRing: false } && table.HasArrived);

    public static StagedView Open(ServedTable table) => new(table.Group.Reader, table.Incarnation);

    public static ServerError NotStaged(string name) => new(ErrorKind.TableNotStaged, StagedName.IsCompanion(name)
        ? $"'{name}' is a draft or a ring of a table with staged releases; use the name '{StagedName.TableOf(name)}'"
        : $"table '{name}' does not use staged releases; set them up with `regatta release init {name} --plan FILE`");

    /// <summary>Reads a ring's release state from the table that stores the ring's content.</summary>
    /// <param name="ring">The ring's table. It must have finished its initial sync on this node.</param>
    public static RingState StateOf(ServedTable ring)
    {
        using StagedView view = Open(ring);
        return view.ReadRingState();
    }

    /// <summary>
    /// Returns the table's latest decision (the record of what each ring should contain), or null if the table is not staged. The result is
    /// shared and must not be modified.
    /// </summary>
    public Decision? DecisionOf(ServedTable table)
    {
        if (!_decisions.TryGetValue(table, out Tuple<long, Decision?>? cached) || cached.Item1 != table.Group.Reader.Revision)
        {
            using StagedView view = Open(table);
            _decisions.AddOrUpdate(table, cached = new(view.Keys.Revision, view.ReadDecision()));
        }

        return cached.Item2;
    }

    /// <summary>
    /// Waits until <c>holds</c> returns true. Calls it again whenever the named table, its draft or one of its rings changes.
    /// </summary>
    /// <returns>False if the wait was cancelled.</returns>
    public Task<bool> TryUntilAsync(string name, Func<bool> holds, TimeProvider time, CancellationToken token) => NextChange.TryUntilAsync(
        next =>
        {
            next.Of(served.Published);
            foreach (ServedTable table in served.Snapshot.Tables.Where(table => StagedName.TableOf(table.Name) == name))
                table.WatchedBy(next);
            return holds();
        },
        time, token);

    /// <summary>Returns all tables named <c>TABLE@RING</c> for the given table, including those of obsolete rings.</summary>
    public IEnumerable<ServedTable> NamedAfter(ServedTable table) =>
        served.Snapshot.Tables.Where(ring => StagedName.IsRing(ring.Name) && StagedName.TableOf(ring.Name) == table.Name);

    /// <summary>
    /// Whether <c>ring</c>, a copy of the staged table, can serve reads for the ring that <c>target</c> describes. The copy must have
    /// finished its initial sync, and must not be left over from an earlier release plan or from before a restore.
    /// </summary>
    public static bool Serves(ServedTable ring, ServedTable table, RingTarget target) =>
        ring.HasArrived && ring.Group.Reader.Staging is var staging && staging.Slot == target.Slot
            && staging.Since == table.Group.Reader.Staging.Since && staging.Fork >= table.First;

    /// <summary>
    /// Returns the table that stores a ring's content, or null if this node has no usable one (see <see cref="Serves"/>).
    /// </summary>
    public ServedTable? FindRing(ServedTable table, RingTarget target) =>
        served.Snapshot.Find(StagedName.RingOf(table.Name, target.Name)) is { } ring && Serves(ring, table, target) ? ring : null;
}
