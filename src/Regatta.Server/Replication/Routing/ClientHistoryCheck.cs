using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Routing;

/// <summary>
/// Handles a client that has seen more of a table than this node has. Either the node lags, or the client comes from another history.
/// Revisions cannot tell the two apart, so the node asks its leader site. Thread-safe.
/// </summary>
/// <remarks>See docs/design/failover.md#clients-from-another-history.</remarks>
internal sealed class ClientHistoryCheck(
    ServedTables tables, ReconciledTables reconciled, TableCatalogue catalogue, SiteLeadership leadership, ReadFreshnessGate freshness,
    IReadSources sources, EpochConflictTracker conflicts, TimeProvider time)
{
    // Ordinary lag ends within this time, and so costs no request to the leader site.
    private static readonly TimeSpan WaitBeforeAsking = TimeSpan.FromSeconds(1);

    // Only a table that has every write committed before the request meets so small a limit.
    private static readonly FreshnessRequirement AllEarlierWrites = new(ReadConsistency.Local, MaxStalenessMs: 1);

    /// <summary>The table's <see cref="ServedTable.ForcedEpoch"/>, or the catalogue's if this node has no such table.</summary>
    public long GetEpoch(ByteString name) => tables.Find(name)?.ForcedEpoch ?? catalogue.FindForcedEpoch(catalogue.Epoch.Number);

    /// <summary>Waits until this node has what the client has seen.</summary>
    /// <param name="hasArrived">May depend on the catalogue, the set of tables, and the table of that name.</param>
    /// <param name="missing">What the client has seen, for the error: "revision 7", for example.</param>
    /// <returns>False if it will not arrive, because this node has caught up with its leader site and still lacks it.</returns>
    /// <exception cref="ServerException">The node lags, and has not caught up before the deadline.</exception>
    public async Task<bool> TryWaitAsync(ByteString name, Func<bool> hasArrived, string missing, CallDeadline deadline)
    {
        while (!deadline.Token.IsCancellationRequested)
        {
            using (TimeLimit limit = new(WaitBeforeAsking, time, deadline.Token))
            {
                if (await ChangeWaiter.TryWaitUntilAsync(HasArrived, time, limit.Token))
                    return true;
            }

            if (!deadline.Token.IsCancellationRequested && await TryCatchUpAsync(name, deadline))
                return hasArrived();
        }

        if (!hasArrived())
            throw deadline.NotArrivedError($"the client has seen {missing}, which has not reached this node yet");
        return true;

        bool HasArrived(ChangeWaiter next)
        {
            next.Register(tables.TablesPublished);
            next.Register(catalogue.Group);
            if (tables.Find(name) is { } table)
            {
                next.Register(table.InitialSync.Changed);
                next.Register(table.Group);
            }

            return hasArrived();
        }
    }

    /// <summary>Like <see cref="TryWaitAsync"/>, for a client that must not go back to this node's history.</summary>
    /// <exception cref="ServerException">The node lags, or its leader site does not have the client's history.</exception>
    public async Task WaitForRecoveryAsync(ByteString name, Func<bool> hasArrived, CallDeadline deadline)
    {
        if (await TryWaitAsync(name, hasArrived, "the table after a forced promotion or another recovery", deadline))
            return;
        conflicts.RecordUnknownHistory();
        throw new ServerException(
            ErrorKind.UnknownHistory,
            "the client has seen the table after a forced promotion or another recovery that this node's leader site does not know of; "
            + $"nothing was read or written. Use the recovered site. If that is lost for good, {EpochConflictTracker.Advice}");
    }

    /// <summary>Waits until this node has all that its leader site had committed before the call.</summary>
    /// <param name="reason">Why the call must wait, for the error.</param>
    /// <exception cref="ServerException">The node could not catch up before the deadline.</exception>
    public async Task CatchUpAsync(ByteString name, string reason, CallDeadline deadline)
    {
        if (!await TryCatchUpAsync(name, deadline))
            throw deadline.NotArrivedError($"{reason}, and this node could not confirm that it has the leader site's latest changes");
    }

    /// <returns>Whether this node now has all that its leader site had committed before the call.</returns>
    private async Task<bool> TryCatchUpAsync(ByteString name, CallDeadline deadline)
    {
        try
        {
            await reconciled.CatchUpAsync(deadline);
            // If the client's table is missing, any other shows whether this node hears from the leader site.
            IReadOnlyList<ServedTable> served = tables.Snapshot.Tables;
            if (served.Count == 0)
                return leadership.IsLeaderSite;
            ServedTable table = tables.Find(name) ?? served[0];
            await freshness.WaitAsync(AllEarlierWrites, table, deadline);
            ServedTable source = sources.GetReadSource(table);
            if (source != table)
                await freshness.WaitAsync(AllEarlierWrites, source, deadline);
            return table.IsInitialSyncDone && catalogue.Epoch == leadership.LatestEpoch;
        }
        catch (Exception e) when (e is ServerException or TableClosedException)
        {
            return false;
        }
    }
}
