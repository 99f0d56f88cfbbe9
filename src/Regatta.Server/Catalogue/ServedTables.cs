using Google.Protobuf;

namespace Regatta.Server.Catalogue;

/// <summary>
/// The registry in which calls look up this node's open tables by name. <c>TableReconciler</c> publishes each new set of tables. When the
/// node stops or fails, the registry is closed, and no call succeeds any more. Lookups take no lock.
/// </summary>
internal sealed class ServedTables
{
    private const string Elsewhere = "try again, or use another site";

    private volatile TableSnapshot _snapshot = TableSnapshot.Empty;
    private volatile ServerError? _closed;

    public TableSnapshot Snapshot => _snapshot;

    /// <summary>The arrival of the catalogue.</summary>
    public Arrival CatalogueArrival { get; init; } = new(0);

    /// <summary>
    /// Whether the catalogue has arrived, and its tables are open. Until then this node knows neither all tables nor the access rules.
    /// </summary>
    public bool HasCatalogue => _snapshot.Revision >= CatalogueArrival.Revision;

    /// <summary>Why nothing is served; null while tables are.</summary>
    public ServerError? Closed => _closed;

    /// <summary>
    /// The node has started without a majority, and serves what its own disk has. It completes its start when there is a majority.
    /// </summary>
    public bool IsProvisional { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Raised when a snapshot is published: after every change of the catalogue.</summary>
    public Signal Published { get; } = new();

    /// <summary>Raised when this site gets another placement.</summary>
    public Signal PlacementChanged { get; } = new();

    /// <exception cref="ServerException">This site may not have the table.</exception>
    public void ThrowIfExcluded(ByteString name)
    {
        if (_snapshot.Exclusion(name.Span) is { } exclusion)
            throw exclusion.ToException();
    }

    /// <exception cref="ServerException">The node does not serve.</exception>
    public void ThrowIfClosed()
    {
        if (_closed is { } closed)
            throw closed.ToException();
    }

    /// <exception cref="ServerException">A list of the tables would be incomplete, or the node does not serve.</exception>
    public void ThrowUnlessListed()
    {
        ThrowIfClosed();
        if (!HasCatalogue)
            throw ServerError.Unavailable($"the list of tables has not arrived at this node yet; {Elsewhere}").ToException();
    }

    /// <exception cref="ServerException">The table does not exist, has not arrived or is damaged, or the node does not serve.</exception>
    public ServedTable Get(ByteString name) => GetOpen(name) is var table && table.HasArrived
        ? table
        : throw ServerError.Unavailable($"{table.NotArrived}; {Elsewhere}").ToException();

    /// <summary>As <see cref="Get"/>, but also a table that has not arrived: for calls that do not show its content.</summary>
    public ServedTable GetOpen(ByteString name)
    {
        if (_snapshot.TryGet(name.Span, out ServedTable? table) && _closed is null)
            return table.Group.Withheld is { } reason
                ? throw new ServerError(ErrorKind.Unavailable, $"table '{table.Name}' is not served by this node: {reason}").ToException()
                : table;
        throw (_closed ?? (name.IsEmpty ? ServerError.TableMustBeSet : null) ?? _snapshot.Fault(name.Span)
            ?? ServerError.TableNotFound).ToException();
    }

    /// <summary>
    /// The last complete state under this name, while the table that replaces it has not arrived; otherwise null. Only for calls that
    /// accept stale data.
    /// </summary>
    public ServedTable? FindReplaced(ByteString name) =>
        _closed is null && Find(name) is { Replaced: { Group.Withheld: null } replaced, HasArrived: false } ? replaced : null;

    /// <summary>The table, also if it is not served now; null: this node does not have it.</summary>
    public ServedTable? Find(ByteString name) => _snapshot.TryGet(name.Span, out ServedTable? table) ? table : null;

    public void Publish(TableSnapshot snapshot)
    {
        Placement? before = _snapshot.Placement;
        _snapshot = snapshot;
        Published.Raise();
        if (snapshot.Placement != before)
            PlacementChanged.Raise();
    }

    /// <summary>The first reason is kept.</summary>
    public void Close(string reason) => _closed ??= new ServerError(ErrorKind.Unavailable, reason);
}
