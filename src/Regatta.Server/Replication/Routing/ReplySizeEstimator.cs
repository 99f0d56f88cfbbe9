using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Routing;

/// <summary>Predicts the size of the leader site's replies from this node's replica.</summary>
internal static class ReplySizeEstimator
{
    /// <summary>Returns the size of the value that a read of one key finds here, or 0 if there is none.</summary>
    public static int EstimateValueBytes(ServedTable? table, Query query)
    {
        KeyRange keys = query is Query.Paged paged ? paged.Range.Keys : ((Query.Sorted)query).EtcdRange.Keys;
        try
        {
            return keys.IsSingle ? table?.Group.Reader.Get(keys.Start.Span, true).Value.Length ?? 0 : 0;
        }
        catch (Exception e) when (e is TableClosedException || ServerError.FromStorageException(e) is not null)
        {
            return 0;
        }
    }
}
