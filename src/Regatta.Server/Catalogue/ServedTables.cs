using Google.Protobuf;

namespace Regatta.Server.Catalogue;

/// <summary>
/// The registry in which calls look up this node's open tables by name. <c>TableReconciler</c> publishes each new set of tables. When the
/// node stops or fails, the registry is closed, and no call succeeds any more. Lookups take no lock.
/// </summary>
internal sealed class ServedTables
{
    private const string RetryHint = "try again, or use another site";

    private volatile ServedTableSet _snapshot = ServedTableSet.Empty;
    private volatile ServerError? _closeError;

    public ServedTableSet Snapshot => _snapshot;

    /// <summary>The revision that this node's copy of the catalogue must reach to finish its initial sync.</summary>
    public InitialSyncTarget CatalogueInitialSync { get; init; } = new(0);

    /// <inheritdoc cref="InitialSyncStore.HadCatalogueBeforeResync"/>
    public bool HadCatalogueBeforeResync { get; init; }

    /// <summary>
    /// Whether this node has finished its initial sync of the catalogue and opened the tables listed in it. Until then, the node's list of
    /// tables and its access rules are incomplete.
    /// </summary>
    public bool HasCatalogue => _snapshot.CatalogueRevision >= CatalogueInitialSync.TargetRevision;

    /// <summary>The error that all calls get once the node has stopped or failed. Null while the node is serving.</summary>
    public ServerError? CloseError => _closeError;

    /// <summary>
    /// Whether the node started without a quorum and is serving the data on its own disk. Startup completes once a quorum is reachable.
    /// </summary>
    public bool IsServingBeforeQuorum { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Whether this node has yet to create its configured tables, or to cancel the restores that its restart has ended.</summary>
    public bool HasPendingStartupChanges { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Raised when a new set of tables is published, which happens after every change of the catalogue.</summary>
    public WakeAllSignal TablesPublished { get; } = new();

    public WakeAllSignal PlacementChanged { get; } = new();

    /// <exception cref="ServerException">This site is not allowed to have the table.</exception>
    public void ThrowIfExcluded(ByteString name)
    {
        if (_snapshot.CheckAllowed(name.Span) is { } exclusion)
            throw exclusion.ToException();
    }

    /// <exception cref="ServerException">The node is stopping or has failed.</exception>
    public void ThrowIfClosed()
    {
        if (_closeError is { } error)
            throw error.ToException();
    }

    /// <exception cref="ServerException">The node has not received the list of tables yet, is stopping, or has failed.</exception>
    public void ThrowIfNoCatalogue()
    {
        ThrowIfClosed();
        if (!HasCatalogue)
            throw ServerError.Unavailable($"the list of tables has not been replicated to this node yet; {RetryHint}").ToException();
    }

    /// <exception cref="ServerException">
    /// The table does not exist, is still in its initial sync or is damaged, or the node is stopping or has failed.
    /// </exception>
    public ServedTable Get(ByteString name)
    {
        ServedTable table = GetEvenIfSyncing(name);
        if (table.IsInitialSyncDone)
            return table;
        throw ServerError.Unavailable($"{table.StillSyncingMessage}; {RetryHint}").ToException();
    }

    /// <summary>
    /// Like <see cref="Get"/>, but also returns a table that is still in its initial sync. For calls that do not expose its content.
    /// </summary>
    public ServedTable GetEvenIfSyncing(ByteString name)
    {
        if (!_snapshot.TryGet(name.Span, out ServedTable? table) || _closeError is not null)
            throw ExplainMissing(name).ToException();
        if (table.Group.UnavailableReason is { } reason)
        {
            throw ServerError.Unavailable(
                $"table '{table.Name}' is temporarily unavailable on this node: {reason}; try again, or use another node").ToException();
        }

        return table;
    }

    private ServerError ExplainMissing(ByteString name)
    {
        if (_closeError is { } closeError)
            return closeError;
        if (name.IsEmpty)
            return ServerError.TableMustBeSet;
        return _snapshot.FindFault(name.Span) ?? ServerError.TableNotFound(name.DecodeName());
    }

    /// <summary>
    /// If the named table has been replaced and this node is still syncing the new one, returns the old table. Otherwise returns null. Use
    /// it only for calls that accept stale data.
    /// </summary>
    public ServedTable? FindReplaced(ByteString name) =>
        _closeError is null && Find(name) is { IsInitialSyncDone: false } table ? table.ReadablePredecessor : null;

    /// <summary>Returns the table even if it cannot currently be served, or null if this node does not have it.</summary>
    public ServedTable? Find(ByteString name) => _snapshot.TryGet(name.Span, out ServedTable? table) ? table : null;

    public void Publish(ServedTableSet snapshot)
    {
        Placement? previous = _snapshot.Placement;
        _snapshot = snapshot;
        TablesPublished.Raise();
        if (snapshot.Placement != previous)
            PlacementChanged.Raise();
    }

    /// <summary>Makes all further calls fail with the given reason. If called more than once, the first reason is kept.</summary>
    public void Close(string reason) => _closeError ??= new ServerError(ErrorKind.Unavailable, reason);
}
