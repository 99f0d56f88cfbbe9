using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Redirects reads of a staged table to this site's ring table, a separate table that holds the content released to this site's ring. Until
/// the ring table has been replicated to this node, reads use the staged table itself. Thread-safe.
/// </summary>
/// <remarks>
/// Lookups never block. Once the ring table is present, the result is cached, so a lookup allocates only after a change. See
/// docs/design/decisions/0051-appendix.md.
/// </remarks>
internal sealed class RingAlias(
    ServedTables served, StagedTables staged, ServerOptions options, TimeProvider time, ILogger<RingAlias> logger)
{
    private (ServedTable Source, long Planned)[] _announced = [];

    /// <summary>
    /// Raised shortly after a different table starts to serve the reads of a staged table, for example when the ring's content has been
    /// replicated to this node.
    /// </summary>
    public Signal Changed { get; } = new();

    /// <summary>
    /// Returns the table to read from. For a staged table, that is the copy with the content released to this site's ring, if this node has
    /// that copy. In all other cases it is the given table.
    /// </summary>
    public ServedTable Serving(ServedTable table) => Resolve(table)?.Ring ?? table;

    /// <summary>Whether the table's reads could still be redirected to a ring table. False once it has been deleted or replaced.</summary>
    public bool MayGetRing(ServedTable table) => served.Snapshot.Find(table.Name) == table;

    /// <summary>Whether staged releases are being turned off for the table, which also removes its draft and ring tables.</summary>
    public bool IsEnding(ServedTable table) => staged.DecisionOf(table)?.Phase == ReleasePhase.Removing;

    /// <summary>Returns a reply header with the newest revision that readers of the table can see on this node.</summary>
    public ReplyHeader Newest(ServedTable table) =>
        Resolve(table) is { } choice ? table.Header(choice.Shown(choice.Source.Group.Reader.Revision)) : table.Header();

    /// <summary>Determines which table serves the reads of a staged table on this node.</summary>
    /// <returns>Null if the table is not staged, or if this node has not finished its initial sync of the table.</returns>
    public RingChoice? Resolve(ServedTable? table)
    {
        if (table?.Group.Reader.Staging is not { IsStaged: true, IsRing: false })
            return null;
        (TableSnapshot, long) now = (served.Snapshot, table.Group.Reader.Revision);
        RingChoice? last = table.LastChoice;
        if (last is { Ring.HasArrived: true } && last.MadeAt == now)
            return last;
        try
        {
            return table.LastChoice = table.HasArrived ? Choose(table, now) : null;
        }
        catch (TableClosedException)
        {
            // The table was closed because it is being deleted or replaced by a snapshot. Fall back to the cached result.
            return last;
        }
    }

    /// <summary>
    /// Raises <c>Changed</c> whenever reads of a staged table are redirected, for example to a ring table that has just finished its
    /// initial sync. Runs until cancelled.
    /// </summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(AnnounceAsync, [served.Published], time, logger, stopping);

    private RingChoice? Choose(ServedTable table, (TableSnapshot Tables, long Revision) now)
    {
        // A staged table that was restored from a backup under another name has no ring tables.
        if (staged.DecisionOf(table) is not { } decision || decision.Table != table.Name)
            return null;
        string name = decision.Plan.RingOf(options.ClusterName).Name;
        RingTarget target = decision.Rings.First(one => one.Name == name);
        ServedTable? ring = staged.FindRing(table, target);
        RingChoice choice = new(table, ring, ByteString.CopyFromUtf8(StagedName.RingOf(table.Name, name)), target.Slot, decision.Planned);
        ServedTable? current = now.Tables.Find(table.Name);
        if (current == table)
            return choice with { MadeAt = now };
        // A restore has replaced this table. Until this node has synced the new table, keep serving the old table's copy for this site's
        // ring.
        return current is { HasArrived: false } && ring?.Group.Reader.Staging.Fork < current.First ? choice : choice with { Ring = null };
    }

    private Task<TimeSpan> AnnounceAsync(NextChange next, CancellationToken stopping)
    {
        IReadOnlyList<ServedTable> tables = served.Snapshot.Tables;
        // Reads of a staged table can move to another table when its release plan (which assigns sites to rings) changes, or when a ring's
        // copy of it finishes its initial sync. Watch for both.
        HashSet<string> names = [.. tables.Select(static table => table.Name).Where(StagedName.IsCompanion).Select(StagedName.TableOf)];
        ServedTable[] watched = [.. tables.Where(table =>
            StagedName.IsRing(table.Name) ? !table.HasArrived : names.Contains(table.Name) || table.Group.Reader.Staging.IsStaged)];
        Array.ForEach(watched, table => table.WatchedBy(next));
        (ServedTable, long)[] sources = [.. tables.Select(Resolve).OfType<RingChoice>().Select(static one => (one.Source, one.Planned))];
        if (!sources.SequenceEqual(_announced))
            Changed.Raise();
        _announced = sources;
        return Task.FromResult(watched.Length > 0 ? NextChange.Unsignalled : Timeout.InfiniteTimeSpan);
    }
}
