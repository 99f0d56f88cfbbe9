using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Node;

/// <summary>
/// The tables that the services look up. The reconciler publishes snapshots. When the node stops or fails, this is closed, and no call
/// succeeds any more. Reads are one volatile load.
/// </summary>
internal sealed class ServedTables
{
    private volatile TableSnapshot _snapshot = TableSnapshot.Empty;
    private volatile Rejection? _closed;

    public TableSnapshot Snapshot => _snapshot;

    /// <summary>Why nothing is served; null while tables are.</summary>
    public Rejection? Closed => _closed;

    /// <summary>Which site leads; set before the first write.</summary>
    public SiteLeadership? Leadership { private get; set; }

    /// <summary>As <see cref="Get"/>, for a write.</summary>
    /// <exception cref="NotLeadingException">Another site accepts writes to the table.</exception>
    public ServedTable GetToWrite(ByteString name) => Get(name) is var table && Leadership!.Accepts(table) ? table : throw new NotLeadingException();

    /// <exception cref="RpcException">The table does not exist or is damaged, or the node does not serve.</exception>
    public ServedTable Get(ByteString name)
    {
        if (_snapshot.TryGet(name.Span, out ServedTable? table) && _closed is null)
            return table.Group.Withheld is { } reason ? throw new Rejection(StatusCode.Unavailable, $"table '{table.Name}' is not served by this node: {reason}").ToException() : table;
        throw (_closed ?? _snapshot.Fault(name.Span) ?? ErrorMessages.TableNotFound).ToException();
    }

    /// <summary>
    /// The table, for the reply to a write that may have been applied; also if it is not served any more. <see cref="Get"/> would end the
    /// call with UNAVAILABLE, which says that the write can be repeated.
    /// </summary>
    /// <exception cref="RpcException">UNKNOWN: the table was deleted or has failed meanwhile.</exception>
    public ServedTable GetAfterWrite(ByteString name) => _snapshot.TryGet(name.Span, out ServedTable? table)
        ? table
        : throw new Rejection(StatusCode.Unknown, $"the table was closed while the call ran: {Failures.FateUnknown}").ToException();

    public void Publish(TableSnapshot snapshot) => _snapshot = snapshot;

    /// <summary>The first reason is kept.</summary>
    public void Close(string reason) => _closed ??= new Rejection(StatusCode.Unavailable, reason);
}
