using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases.Redirects;

/// <summary>
/// Redirects reads of a staged table to this site's ring table, a separate table that holds the content released to this site's ring. Until
/// the ring table has been replicated to this node, reads use the staged table itself. Thread-safe.
/// </summary>
/// <remarks>
/// Lookups never block. Once the ring table is present, the result is cached, so a lookup allocates only after a change. See
/// docs/design/releases.md#what-readers-see.
/// </remarks>
internal sealed class RingAlias(
    ServedTables served, StagedTables staged, ServerOptions options, TimeProvider time, ILogger<RingAlias> logger) : IReadSources
{
    private (ServedTable Source, long Planned)[] _lastReadSources = [];

    public WakeAllSignal Changed { get; } = new();

    public bool IsRemovingStaging(ServedTable table) => staged.GetDecision(table)?.Phase == ReleasePhase.Removing;

    public ReadRedirect? FindRedirect(ServedTable? table) => Resolve(table);

    public bool ShouldWatchAwaitTarget(ServedTable table, long startRevision)
    {
        bool isDeletedOrReplaced = served.Snapshot.Find(table.Name) != table;
        if (isDeletedOrReplaced || Resolve(table) is not { } redirect)
            return false;
        return redirect.Target is not null || redirect.IsAwaitingTarget(startRevision) || redirect.IsAwaitingTarget(startRevision - 1);
    }

    /// <returns>Null if the table is not staged, or if this node has not finished its initial sync of the table.</returns>
    public RingRedirect? Resolve(ServedTable? table)
    {
        if (table?.Group.Reader.RevisionScheme is not { IsStaged: true, IsRingCopy: false })
            return null;
        (ServedTableSet, long) version = (served.Snapshot, table.Group.Reader.Revision);
        RingRedirect? cached = table.CachedRedirect as RingRedirect;
        if (cached is { Target.IsInitialSyncDone: true } && cached.CacheKey == version)
            return cached;
        try
        {
            RingRedirect? redirect = table.IsInitialSyncDone ? ChooseReadSource(table, version) : null;
            table.CachedRedirect = redirect;
            return redirect;
        }
        catch (TableClosedException)
        {
            // The table was closed because it is being deleted or replaced by a snapshot. Fall back to the cached result.
            return cached;
        }
    }

    /// <summary>Raises <c>Changed</c> until cancelled.</summary>
    public Task MonitorRedirectsAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(NotifyIfChangedAsync, [served.TablesPublished], time, logger, stopping);

    private RingRedirect? ChooseReadSource(ServedTable table, (ServedTableSet Tables, long Revision) version)
    {
        // A staged table that was restored from a backup under another name has no ring tables.
        if (staged.GetDecision(table) is not { } decision || decision.Table != table.Name)
            return null;
        string name = decision.Plan.RingOf(options.ClusterName).Name;
        RingTarget target = decision.Rings.First(candidate => candidate.Name == name);
        ServedTable? ring = staged.FindRing(table, target);
        RingRedirect redirect =
            new(table, ring, ByteString.CopyFromUtf8(StagedTableNames.RingOf(table.Name, name)), target.Slot, decision.Planned);
        ServedTable? current = version.Tables.Find(table.Name);
        if (current == table)
            return redirect with { CacheKey = version };
        // A restore has replaced this table. Until this node has synced the new table, keep serving the old table's copy for this site's
        // ring.
        if (current is { IsInitialSyncDone: false } && ring?.Group.Reader.RevisionScheme.RingForkRevision < current.FirstRevision)
            return redirect;
        return redirect with { Target = null };
    }

    /// <param name="stagedNames">The names of the tables that have a draft or a ring table.</param>
    private static bool CanChangeReadSource(ServedTable table, HashSet<string> stagedNames)
    {
        if (StagedTableNames.IsRing(table.Name))
            return !table.IsInitialSyncDone;
        return stagedNames.Contains(table.Name) || table.Group.Reader.RevisionScheme.IsStaged;
    }

    private Task<TimeSpan> NotifyIfChangedAsync(ChangeWaiter waiter, CancellationToken stopping)
    {
        IReadOnlyList<ServedTable> tables = served.Snapshot.Tables;
        // Reads of a staged table can move to another table when its release plan changes, or when a ring's copy of it finishes its initial
        // sync. Watch for both.
        HashSet<string> names =
            [.. tables.Select(static table => table.Name).Where(StagedTableNames.IsDraftOrRing).Select(StagedTableNames.TableOf)];
        ServedTable[] watched = [.. tables.Where(table => CanChangeReadSource(table, names))];
        Array.ForEach(watched, table => table.SubscribeToInitialSync(waiter));
        (ServedTable, long)[] sources =
            [.. tables.Select(Resolve).OfType<RingRedirect>().Select(static redirect => (redirect.Source, redirect.PlanRevision))];
        if (!sources.SequenceEqual(_lastReadSources))
            Changed.Raise();
        _lastReadSources = sources;
        return Task.FromResult(watched.Length > 0 ? ChangeWaiter.FallbackPollInterval : Timeout.InfiniteTimeSpan);
    }
}
