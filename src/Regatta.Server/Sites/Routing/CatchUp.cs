using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;

namespace Regatta.Server.Sites.Routing;

/// <summary>
/// At a follower site: waits until this node has what the leader site has answered with, so that the client's next read here is not older.
/// Thread-safe.
/// </summary>
internal sealed class CatchUp(ServedTables tables, TableReconciler reconciler, TimeProvider time)
{
    /// <summary>Waits for the table and the revision of a header. Also completes if the table is deleted or closed meanwhile.</summary>
    public async Task WaitAsync(ByteString name, ReplyHeader header, CancellationToken cancellationToken)
    {
        try
        {
            // The leader site's table may be newer than this node's catalogue.
            await reconciler.WaitForTableAsync(name, CatalogueKeys.NumberIn(header.GroupId), cancellationToken);
            // If it is missing now, or has another incarnation, it was deleted meanwhile.
            if (tables.Find(name) is { } table && table.Group.GroupId == header.GroupId)
            {
                await table.Group.WaitForRevisionAsync(header.Revision, cancellationToken);
                // Until then the client's next read could get the table from before a restore.
                await table.WaitForArrivalAsync(time, cancellationToken);
                if (!table.HasArrived)
                    cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (TableClosedException)
        {
            // The table was deleted meanwhile, or this node stops. A write was done, so its call must not fail as unavailable.
        }
    }
}
