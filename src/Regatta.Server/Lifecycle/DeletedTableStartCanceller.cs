using System.Collections.Immutable;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Lets <c>TableReconciler</c> stop waiting for a table that is deleted while it is being opened. Opening can take a long time if this node
/// has lost its disk, because the table must then wait for other nodes.
/// </summary>
internal sealed class DeletedTableStartCanceller : IAsyncDisposable
{
    private readonly TableCatalogue _catalogue;
    private readonly CancellationTokenSource _cancellation;
    private readonly ImmutableDictionary<long, CancellationTokenSource> _deletionSources;
    private readonly Task _catalogueWatchTask;

    /// <param name="catalogue">The catalogue to watch for deletions until this object is disposed.</param>
    /// <param name="missing">The tables of <paramref name="state"/> that are about to be opened.</param>
    public DeletedTableStartCanceller(
        TableCatalogue catalogue, CatalogueState state, ImmutableArray<CatalogueTable> missing, CancellationToken cancellationToken)
    {
        _catalogue = catalogue;
        _cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        _deletionSources = missing.ToImmutableDictionary(static table => table.GroupId, static _ => new CancellationTokenSource());
        _catalogueWatchTask = WatchAsync(state.Revision);
    }

    /// <summary>
    /// A token that cancels the opening of all tables. It fires when the token passed to the constructor does, or when the catalogue can no
    /// longer be read.
    /// </summary>
    public CancellationToken AllStartsToken => _cancellation.Token;

    public CancellationToken GetDeletionToken(CatalogueTable table) => _deletionSources[table.GroupId].Token;

    /// <summary>
    /// Stops watching the catalogue, and rethrows any error from watching it. Call this when no table is being opened any more.
    /// </summary>
    public async ValueTask DisposeAsync()
    {
        await _cancellation.CancelAsync();
        try
        {
            await _catalogueWatchTask;
        }
        catch (OperationCanceledException)
        {
            // This is expected, because the watch was cancelled above.
        }
        finally
        {
            foreach (CancellationTokenSource source in _deletionSources.Values)
                source.Dispose();
            _cancellation.Dispose();
        }
    }

    private async Task WatchAsync(long revision)
    {
        try
        {
            while (true)
            {
                await _catalogue.Group.WaitForRevisionAsync(revision + 1, _cancellation.Token);
                CatalogueState state = _catalogue.Read();
                revision = state.Revision;
                foreach (long group in _deletionSources.Keys.Except(state.TablesIncludingRestores.Select(static table => table.GroupId)))
                    await _deletionSources[group].CancelAsync();
            }
        }
        catch (Exception e) when (e is not OperationCanceledException)
        {
            // The catalogue can no longer be read, so we might keep waiting for a deleted table to open. Cancel the opening of all tables.
            await _cancellation.CancelAsync();
            throw;
        }
    }
}
