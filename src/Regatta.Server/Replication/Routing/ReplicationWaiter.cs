using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;

namespace Regatta.Server.Replication.Routing;

/// <summary>
/// At a follower site: waits until this node has reached the revision in a reply from the leader site, so that the client's next read here
/// does not see older data. Thread-safe.
/// </summary>
internal sealed class ReplicationWaiter(ServedTables tables, ReconciledTables reconciled, TimeProvider time)
{
    /// <summary>
    /// Waits until this node's copy of the table has reached the revision in the reply header. Also returns if the table is deleted or
    /// closed in the meantime.
    /// </summary>
    public async Task WaitAsync(ByteString name, ReplyHeader header, CancellationToken cancellationToken)
    {
        try
        {
            // The table might be so new that this node's catalogue does not list it yet.
            await reconciled.WaitForTableAsync(name, CatalogueKeys.ToIncarnationNumber(header.GroupId), cancellationToken);
            // If the table is missing now, or has a different group id, it was deleted in the meantime and there is nothing to wait for.
            if (tables.Find(name) is { } table && table.Group.GroupId == header.GroupId)
            {
                await table.Group.WaitForRevisionAsync(header.Revision, cancellationToken);
                // Also wait for the table's initial sync. If the table was just restored, reads can return its old contents until the sync
                // ends.
                await table.WaitForInitialSyncAsync(time, cancellationToken);
                if (!table.IsInitialSyncDone)
                    cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (TableClosedException)
        {
            // The table was deleted, or this node is stopping. Do not fail the call, because the leader site has already executed it.
        }
    }
}
