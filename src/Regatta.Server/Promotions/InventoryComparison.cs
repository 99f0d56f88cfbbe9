using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Peers;
using Regatta.Tables;

namespace Regatta.Server.Promotions;

/// <summary>
/// Decides whether another site is ahead of this one: whether it has a revision of this site's epoch above the commit index that a majority
/// of this site has confirmed. So a node that only lags behind its peers finds no site ahead. Thread-safe.
/// </summary>
internal sealed class InventoryComparison(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, ReconciledTables reconciled, PeerRpcClient rpc,
    TimeProvider time)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(250);

    /// <param name="onWaiting">Called before a wait for a table that has no Raft leader here yet, or is not open.</param>
    /// <returns>Null if a table cannot be compared yet, and no other one is ahead.</returns>
    /// <exception cref="TableClosedException">A table has stopped.</exception>
    public async Task<bool?> IsAheadAsync(InventoryResponse remote, Action onWaiting, CancellationToken cancellationToken)
    {
        // A site whose tables lack the latest recovery's breaks was fenced by it. Its catalogue can be longer, but is not newer.
        bool isFenced = catalogue.Recovery.Floors is { Default: > 0 } floors
            && !remote.Tables.Any(row => row.Revision >= (ulong)floors.Default);
        if (!isFenced && remote.Catalogue is { } remoteCatalogue && await IsBehindAsync(catalogue.Group, remoteCatalogue))
            return true;
        bool isUndecided = false;
        foreach (InventoryTable row in remote.Tables)
        {
            await WaitUntilOpenAsync(row);
            isUndecided |= served.Snapshot.Faults.ContainsKey(row.Name) && rpc.PeerIds.Any();
            if (served.Snapshot.Find((long)row.Incarnation) is not { } table || !await IsBehindAsync(table.Group, row))
                continue;
            if (!AwaitsHandover(table) && row.Revision > (ulong)table.Group.Reader.Revision)
                return true;
            isUndecided = true;
        }

        // Only a peer can compare a table that is not open here. In one that awaits its handover, the node might have only the former
        // leader site's last writes, or also later ones that this site has lost.
        return isUndecided ? null : false;

        // A site that has just pulled its own handover is still opening the tables that the catalogue has brought.
        async Task WaitUntilOpenAsync(InventoryTable row)
        {
            while (served.Snapshot.Find((long)row.Incarnation) is null && !reconciled.IsCurrent)
            {
                onWaiting();
                await Task.Delay(RetryDelay, time, cancellationToken);
            }
        }

        async Task<bool> IsBehindAsync(ITableGroup group, InventoryTable row)
        {
            if (CommandProtoMapper.FromProto(row.Epoch) != catalogue.Epoch || row.Revision <= (ulong)group.Reader.Revision)
                return false;
            onWaiting();
            while (await group.ReadBarrierAsync(cancellationToken) is { Succeeded: false } failed)
            {
                if (failed.Failure == GroupFailure.Stopped)
                    throw new TableClosedException("The table has stopped.");
                await Task.Delay(RetryDelay, time, cancellationToken);
            }

            return row.Revision > (ulong)group.Reader.Revision;
        }
    }

    private bool AwaitsHandover(ServedTable table) =>
        !leadership.HasEnteredEpoch(table) && !leadership.IsNewInEpoch(table) && !catalogue.Epoch.IsForced;
}
