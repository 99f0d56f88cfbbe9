using Google.Protobuf;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Routing;

/// <summary>
/// At a follower site: waits until this node has what the leader site has answered with, so that the client's next read here is not older.
/// Thread-safe.
/// </summary>
internal sealed class CatchUp(ServedTables tables, TableCatalogue catalogue, TableReconciler reconciler, TimeProvider time)
{
    /// <summary>Waits for the table and the revision of a header. Also completes if the table is deleted or closed meanwhile.</summary>
    /// <returns>False: this node is stopping, and does not know the table's incarnation.</returns>
    public async Task<bool> WaitAsync(ByteString name, ReplyHeader header, CancellationToken cancellationToken)
    {
        try
        {
            // The leader site's table may be newer than this node's catalogue.
            if (!catalogue.FollowsGoRegatta)
                await reconciler.WaitForTableAsync(name, CatalogueKeys.NumberIn(header.GroupId), cancellationToken);
            else if (!await CreatedAsync(name, cancellationToken))
                return false;
            // If it is missing now, or has another incarnation, it was deleted meanwhile.
            if (tables.Find(name) is { } table && (catalogue.FollowsGoRegatta || table.Group.GroupId == header.GroupId))
            {
                await table.Group.WaitForRevisionAsync(header.Revision, cancellationToken);
                // Until then the client's next read could get the table from before a restore.
                await table.WaitForArrivalAsync(time, cancellationToken);
                if (!table.HasArrived)
                    cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (ObjectDisposedException)
        {
            // The table was deleted meanwhile, or this node stops. A write was done, so its call must not fail as unavailable.
        }

        return true;
    }

    /// <summary>Waits for a table of Go Regatta, which is created here after the next listing of its tables.</summary>
    private async Task<bool> CreatedAsync(ByteString name, CancellationToken cancellationToken)
    {
        try
        {
            for (long reached = reconciler.Reached; tables.Find(name) is null; reached = reconciler.Reached)
                await reconciler.WaitAsync(reached + 1, cancellationToken);
            return true;
        }
        catch (ObjectDisposedException)
        {
            return false;
        }
    }
}
