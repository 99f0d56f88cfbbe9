using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// How far this node's open tables have caught up with the catalogue. <see cref="TableReconciler"/> records each of its passes here, and
/// calls wait here for a table. Thread-safe.
/// </summary>
internal sealed class ReconciledTables(TableCatalogue catalogue, ServedTables served)
{
    private readonly RevisionSignal _revision = new();
    private volatile StrongBox<CatalogueVersion> _version = new();
    private ImmutableHashSet<long> _droppedGroups = [];

    /// <summary>The catalogue's revision at the last pass, or 0 before the first one.</summary>
    public long CatalogueRevision => _revision.Revision;

    /// <summary>
    /// Whether the catalogue is unchanged since this node's tables were last reconciled with it. Comparing its revision with
    /// <see cref="CatalogueRevision"/> is not enough, because installing a snapshot can lower that revision.
    /// </summary>
    public bool IsCurrent => _version.Value == catalogue.Version;

    /// <summary>The Raft group ids of deleted tables, as of the last reconciliation pass.</summary>
    public ImmutableHashSet<long> DroppedGroups => Volatile.Read(ref _droppedGroups);

    /// <summary>Raised after each pass.</summary>
    public WakeAllSignal Changed => _revision.Changed;

    /// <exception cref="TableClosedException">The node is stopping, so no such pass will happen.</exception>
    public Task WaitForCatalogueRevisionAsync(long revision, CancellationToken cancellationToken) =>
        _revision.WaitAsync(revision, cancellationToken);

    /// <summary>Waits until this node has opened every table that its site had before the call.</summary>
    /// <exception cref="ServerException">The site has no majority, or the deadline has passed.</exception>
    public async Task CatchUpAsync(CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        try
        {
            await WaitForCatalogueRevisionAsync(catalogue.Group.Reader.Revision, deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw RaftErrors.ExpiredBeforeWrite(deadline);
        }
    }

    /// <summary>
    /// Waits until this node has opened a table that the leader site has created. Also returns if the table was deleted or cannot be
    /// served.
    /// </summary>
    /// <param name="number">
    /// The table's incarnation number, which grows when it is recreated. A later incarnation also ends the wait.
    /// </param>
    /// <exception cref="TableClosedException">The node is stopping.</exception>
    public async Task WaitForTableAsync(ByteString name, long number, CancellationToken cancellationToken)
    {
        // Wait in a loop, because a restore takes more than one catalogue revision: it creates the Raft group first, and names the table
        // later.
        for (long revision = CatalogueRevision; !IsSettled(name, number); revision = CatalogueRevision)
            await WaitForCatalogueRevisionAsync(Math.Max(CatalogueKeys.CreateRevisionOf(number), revision + 1), cancellationToken);
    }

    /// <summary>Records a finished pass, and wakes the waiters last, so that they see all of it.</summary>
    public void RecordPass(CatalogueVersion version, CatalogueState state)
    {
        Volatile.Write(ref _droppedGroups, state.DeletedGroupIds);
        _version = new StrongBox<CatalogueVersion>(version);
        _revision.Set(state.Revision);
    }

    /// <summary>Fails all pending waits. Call this when reconciliation has stopped for good.</summary>
    public void FailWaiters() => _revision.Close();

    private bool IsSettled(ByteString name, long number)
    {
        if (served.Find(name)?.Incarnation.Number >= number)
            return true;
        if (DroppedGroups.Contains(CatalogueKeys.ToGroupId(number)))
            return true;
        return served.Snapshot.FindFault(name.Span) is not null;
    }
}
