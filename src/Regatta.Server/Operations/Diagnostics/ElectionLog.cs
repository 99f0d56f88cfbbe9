using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>An in-memory log of the recent Raft leader changes that this node has seen. Thread-safe.</summary>
internal sealed class ElectionLog(
    ServedTables served, TableCatalogue catalogue, LeaderChangeNotifier leaders, TimeProvider time, ILogger<ElectionLog> logger)
{
    private const int MaxEvents = 200;
    private const int MaxTableNamesPerEvent = 5;

    // Elections within this window can be merged into one event: when a node fails, all tables that it led hold elections at about the same
    // time.
    private const long MergeWindowMs = 3000;

    private readonly Lock _gate = new();
    private readonly Queue<TimelineEvent> _events = [];
    private long _completeSinceMs = time.GetUtcNow().ToUnixTimeMilliseconds();

    private Dictionary<long, long> _lastLeaderByGroup = [];

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(ObserveAsync, [served.TablesPublished, leaders.Changed], time, logger, cancellationToken);

    /// <summary>Returns the elections, oldest first, and the Unix time in milliseconds since which the list is complete.</summary>
    public (TimelineEvent[] Events, long SinceMs) Read()
    {
        lock (_gate)
            return ([.. _events.Select(static entry => entry.Clone())], _completeSinceMs);
    }

    private Task<TimeSpan> ObserveAsync(CancellationToken cancellationToken)
    {
        Dictionary<long, long> leaderByGroup = new(_lastLeaderByGroup.Count);
        foreach ((string name, ITableGroup group) in served.Snapshot.Tables.Select(static table => (table.Name, table.Group))
            .Append((LeaderSiteTables.CatalogueTableName, catalogue.Group)))
        {
            (long previous, long leader) = (_lastLeaderByGroup.GetValueOrDefault(group.GroupId), group.LeaderNodeId);
            leaderByGroup[group.GroupId] = leader != 0 ? leader : previous;
            // Do not record the first leader that this node sees for a group, because that election might have happened long ago.
            if (previous != 0 && leader != 0 && leader != previous)
                Add(name, (ulong)leader);
        }

        _lastLeaderByGroup = leaderByGroup;
        return Task.FromResult(Timeout.InfiniteTimeSpan);
    }

    private void Add(string table, ulong leader)
    {
        long now = time.GetUtcNow().ToUnixTimeMilliseconds();
        lock (_gate)
        {
            // Look for a recent event with the same leader to merge into. Stop at this table's previous election, to keep its elections in
            // order.
            LeaderElection? election = _events.Reverse()
                .TakeWhile(entry => now - entry.TimeMs is >= 0 and < MergeWindowMs && !entry.Election.Tables.Contains(table))
                .FirstOrDefault(entry => entry.Election.Leader == leader)?.Election;
            if (election is null)
            {
                election = new LeaderElection { Leader = leader };
                _events.Enqueue(new TimelineEvent { TimeMs = now, Election = election });
            }

            if (election.Tables.Count < MaxTableNamesPerEvent)
                election.Tables.Add(table);
            else
                election.MoreTables++;
            if (_events.Count > MaxEvents)
                _completeSinceMs = _events.Dequeue().TimeMs + MergeWindowMs;
        }
    }
}
