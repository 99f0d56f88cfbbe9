using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Releases.Steps;
using Regatta.Storage;

namespace Regatta.Server.Releases.Feedback;

/// <summary>Records, in memory, how this node's readers react to the release that it serves. Thread-safe.</summary>
/// <remarks>
/// Every method first checks whether another release has arrived, so a watcher that crashes at once still counts as connected before it.
/// Watchers of ordinary tables are tracked too, because a table can be staged while they watch it.
/// </remarks>
internal sealed class ReaderFeedback(ServedTables served, StagedTables staged, RingAlias alias, TimeProvider time)
{
    private const ulong ShortestGraceMs = 4_000;
    private const ulong LongestGraceMs = 60_000;

    private readonly Lock _gate = new();
    private readonly Dictionary<string, Readers> _tables = new(StringComparer.Ordinal);

    private TimeSpan Now => time.GetElapsedTime(0);

    /// <param name="table">The name that the client used.</param>
    public void WatchOpened(string table, string connection)
    {
        lock (_gate)
            ReadersOf(table).Watchers.Open(connection, Now);
    }

    /// <inheritdoc cref="WatcherTally.Close"/>
    public void WatchClosed(string table, string connection, bool byServer)
    {
        lock (_gate)
            ReadersOf(table).Watchers.Close(connection, byServer, Now);
    }

    /// <param name="answer">Its revision must be one that this node's ring has had.</param>
    /// <returns>The release that it counts for; 0: the revision does not show a release in progress.</returns>
    public long Add(AcknowledgeRequest answer)
    {
        lock (_gate)
        {
            if (ReadersOf(answer.Table) is not { IsInProgress: true, Served: { } current } readers || answer.Revision < readers.Since)
                return 0;
            readers.Applications.Add(answer);
            return current.Release;
        }
    }

    /// <summary>One entry for each staged table.</summary>
    public List<TableFeedback> Report()
    {
        List<TableFeedback> report = [];
        lock (_gate)
        {
            foreach (string table in staged.All.Select(static table => table.Name).Union(_tables.Keys).ToArray())
            {
                Readers readers = ReadersOf(table);
                if (readers.Served is not null)
                    report.Add(readers.Describe(Now));
                else if (readers.Watchers.IsEmpty)
                    _tables.Remove(table);
            }
        }

        return report;
    }

    /// <summary>How long a watcher may be away: a quarter of the longest bake time, within limits.</summary>
    private static TimeSpan GraceOf(ReleasePlan plan) =>
        TimeSpan.FromMilliseconds((long)Math.Clamp(plan.Rings.Max(static ring => ring.BakeMs) / 4, ShortestGraceMs, LongestGraceMs));

    private Readers ReadersOf(string name)
    {
        if (!_tables.TryGetValue(name, out Readers? readers))
            _tables.Add(name, readers = new Readers());
        try
        {
            if (served.Snapshot.Find(name) is { HasArrived: true, Group.Reader.Staging.IsStaged: true } table
                && staged.DecisionOf(table) is { } decision)
                Update(readers, table, decision);
            else
                readers.Serve(null, grace: TimeSpan.Zero);
        }
        catch (Exception e) when (e is ObjectDisposedException or StorageException or ServerException)
        {
            // The table is being replaced, or cannot be read. Its readers still have what they had.
        }

        return readers;
    }

    private void Update(Readers readers, ServedTable table, Decision decision)
    {
        ServedTable source = alias.Serving(table);
        (long, long, long) version = (decision.Mark, source.Group.GroupId, source.Group.Reader.Revision);
        if (readers.Served is not null && readers.Version == version)
            return;
        RingState? ring = source == table ? null : StagedTables.StateOf(source);
        ServedRelease current = new()
        {
            Table = table.Name,
            Source = source.Name,
            Release = ring?.Release.Id ?? decision.Stable,
            Hotfix = (ring?.Hotfixes ?? decision.Hotfixes).LatestId(),
        };
        readers.Serve(current, GraceOf(decision.Plan));
        // At a follower site, the ring can get a release before the decision does.
        (readers.Version, readers.Since, readers.IsInProgress) = (version, ring?.Since ?? 0, current.Release > decision.Stable);
    }

    private sealed class Readers
    {
        public WatcherTally Watchers { get; } = new();

        public ApplicationTally Applications { get; private set; } = new();

        /// <summary>Null: the table is not staged.</summary>
        public ServedRelease? Served { get; private set; }

        /// <summary>What <see cref="Served"/> was read from.</summary>
        public (long Mark, long Group, long Revision) Version { get; set; }

        /// <inheritdoc cref="RingState.Since"/>
        public long Since { get; set; }

        public bool IsInProgress { get; set; }

        public void Serve(ServedRelease? current, TimeSpan grace)
        {
            if (current?.Release != Served?.Release)
            {
                Watchers.Restart(grace);
                Applications = new ApplicationTally();
            }

            Served = current;
        }

        public TableFeedback Describe(TimeSpan now)
        {
            TableFeedback feedback = new() { Served = Served };
            if (IsInProgress)
            {
                Applications.Describe(feedback);
                (feedback.Watchers, feedback.WatchersAtWorst) = (Watchers.Count(now, atWorst: false), Watchers.Count(now, atWorst: true));
            }

            return feedback;
        }
    }
}
