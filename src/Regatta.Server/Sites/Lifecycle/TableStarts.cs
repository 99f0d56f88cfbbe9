using System.Collections.Immutable;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Lifecycle;

/// <summary>
/// Lets <c>TableReconciler</c> stop waiting for a table that is deleted while it is being opened. Opening can take a long time if this node
/// has lost its disk, because the table must then wait for other nodes.
/// </summary>
internal sealed class TableStarts : IAsyncDisposable
{
    private readonly TableCatalogue _catalogue;
    private readonly CancellationTokenSource _over;
    private readonly ImmutableDictionary<long, CancellationTokenSource> _deleted;
    private readonly Task _watching;

    /// <param name="catalogue">The catalogue to watch for deletions until this object is disposed.</param>
    /// <param name="state">The catalogue state that the reconciler's pass is using.</param>
    /// <param name="missing">The tables of <paramref name="state"/> that are about to be opened.</param>
    /// <param name="cancellationToken">Cancels the opening of all tables.</param>
    public TableStarts(
        TableCatalogue catalogue, CatalogueState state, ImmutableArray<CatalogueTable> missing, CancellationToken cancellationToken)
    {
        _catalogue = catalogue;
        _over = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        _deleted = missing.ToImmutableDictionary(static table => table.GroupId, static _ => new CancellationTokenSource());
        _watching = WatchAsync(state.Revision);
    }

    /// <summary>
    /// A token that cancels the opening of all tables. It fires when the token passed to the constructor does, or when the catalogue can no
    /// longer be read.
    /// </summary>
    public CancellationToken Token => _over.Token;

    /// <summary>Returns a token that is cancelled when the given table is deleted.</summary>
    public CancellationToken Deleted(CatalogueTable table) => _deleted[table.GroupId].Token;

    /// <summary>
    /// Stops watching the catalogue, and rethrows any error from watching it. Call this when no table is being opened any more.
    /// </summary>
    public async ValueTask DisposeAsync()
    {
        await _over.CancelAsync();
        try
        {
            await _watching;
        }
        catch (OperationCanceledException)
        {
            // This is expected, because the watch was cancelled above.
        }
        finally
        {
            foreach (CancellationTokenSource source in _deleted.Values)
                source.Dispose();
            _over.Dispose();
        }
    }

    private async Task WatchAsync(long seen)
    {
        try
        {
            while (true)
            {
                await _catalogue.Group.WaitForRevisionAsync(seen + 1, _over.Token);
                CatalogueState state = _catalogue.Read();
                seen = state.Revision;
                foreach (long group in _deleted.Keys.Except(state.Groups.Select(static table => table.GroupId)))
                    await _deleted[group].CancelAsync();
            }
        }
        catch (Exception e) when (e is not OperationCanceledException)
        {
            // The catalogue can no longer be read, so we might keep waiting for a deleted table to open. Cancel the opening of all tables.
            await _over.CancelAsync();
            throw;
        }
    }
}
