using Microsoft.Extensions.Logging;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Operations.Health;

/// <summary>An in-memory log of the recent Raft leader changes that this node has seen. Thread-safe.</summary>
internal sealed class ElectionLog(
    ServedTables served, TableCatalogue catalogue, GroupLeaders leaders, TimeProvider time, ILogger<ElectionLog> logger)
{
    private const int MostEvents = 200;
    private const int MostNames = 5;

    // Elections within this window can be merged into one event: when a node fails, all tables that it led hold elections at about the same
    // time.
    private const long MergeMilliseconds = 3000;

    private readonly Lock _gate = new();
    private readonly Queue<TimelineEvent> _events = [];
    private long _sinceMs = time.GetUtcNow().ToUnixTimeMilliseconds();

    /// <summary>The last known leader of each group.</summary>
    private Dictionary<long, long> _last = [];

    /// <summary>Records leader changes until cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(ObserveAsync, [served.Published, leaders.Changed], time, logger, cancellationToken);

    /// <summary>Returns the elections, oldest first, and the Unix time in milliseconds since which the list is complete.</summary>
    public (TimelineEvent[] Events, long SinceMs) Read()
    {
        lock (_gate)
            return ([.. _events.Select(static one => one.Clone())], _sinceMs);
    }

    private Task<TimeSpan> ObserveAsync(CancellationToken cancellationToken)
    {
        Dictionary<long, long> seen = new(_last.Count);
        foreach ((string name, ITableGroup group) in served.Snapshot.Tables.Select(static table => (table.Name, table.Group))
            .Append((LeaderSiteTables.Catalogue, catalogue.Group)))
        {
            (long known, long leader) = (_last.GetValueOrDefault(group.GroupId), group.LeaderNodeId);
            seen[group.GroupId] = leader != 0 ? leader : known;
            // Do not record the first leader that this node sees for a group, because that election might have happened long ago.
            if (known != 0 && leader != 0 && leader != known)
                Add(name, (ulong)leader);
        }

        _last = seen;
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
                .TakeWhile(one => now - one.TimeMs is >= 0 and < MergeMilliseconds && !one.Election.Tables.Contains(table))
                .FirstOrDefault(one => one.Election.Leader == leader)?.Election;
            if (election is null)
            {
                election = new LeaderElection { Leader = leader };
                _events.Enqueue(new TimelineEvent { TimeMs = now, Election = election });
            }

            if (election.Tables.Count < MostNames)
                election.Tables.Add(table);
            else
                election.MoreTables++;
            if (_events.Count > MostEvents)
                _sinceMs = _events.Dequeue().TimeMs + MergeMilliseconds;
        }
    }
}
