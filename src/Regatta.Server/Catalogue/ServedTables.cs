using Google.Protobuf;

namespace Regatta.Server.Catalogue;

/// <summary>
/// The registry in which calls look up this node's open tables by name. <c>TableReconciler</c> publishes each new set of tables. When the
/// node stops or fails, the registry is closed, and no call succeeds any more. Lookups take no lock.
/// </summary>
internal sealed class ServedTables
{
    private volatile TableSnapshot _snapshot = TableSnapshot.Empty;
    private volatile ServerError? _closed;

    public TableSnapshot Snapshot => _snapshot;

    /// <summary>Why nothing is served; null while tables are.</summary>
    public ServerError? Closed => _closed;

    /// <summary>
    /// The node has started without a majority, and serves what its own disk has. It completes its start when there is a majority.
    /// </summary>
    public bool IsProvisional { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Raised when a snapshot is published: after every change of the catalogue.</summary>
    public Signal Published { get; } = new();

    /// <exception cref="ServerException">The node does not serve.</exception>
    public void ThrowIfClosed()
    {
        if (_closed is { } closed)
            throw closed.ToException();
    }

    /// <exception cref="ServerException">The table does not exist or is damaged, or the node does not serve.</exception>
    public ServedTable Get(ByteString name)
    {
        if (_snapshot.TryGet(name.Span, out ServedTable? table) && _closed is null)
            return (table.Group.Withheld ?? (table.HasArrived ? null : "it has not arrived yet")) is { } reason
                ? throw new ServerError(ErrorKind.Unavailable, $"table '{table.Name}' is not served by this node: {reason}").ToException()
                : table;
        throw (_closed ?? (name.IsEmpty ? ServerError.TableMustBeSet : null) ?? _snapshot.Fault(name.Span)
            ?? ServerError.TableNotFound).ToException();
    }

    /// <summary>The table, also if it is not served now; null: this node does not have it.</summary>
    public ServedTable? Find(ByteString name) => _snapshot.TryGet(name.Span, out ServedTable? table) ? table : null;

    public void Publish(TableSnapshot snapshot)
    {
        _snapshot = snapshot;
        Published.Raise();
    }

    /// <summary>The first reason is kept.</summary>
    public void Close(string reason) => _closed ??= new ServerError(ErrorKind.Unavailable, reason);
}
