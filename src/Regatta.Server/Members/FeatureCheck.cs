namespace Regatta.Server.Members;

/// <summary>
/// Guards a feature during a rolling upgrade: checks that every reachable node of the site is new enough to read the feature's data. A
/// positive result is cached. Thread-safe.
/// </summary>
/// <param name="level">The <c>FeatureLevel</c> that the nodes must support.</param>
/// <param name="what">The feature's name, for the error message.</param>
internal sealed class FeatureCheck(SiteNodes nodes, int level, string what)
{
    private volatile bool _isDone;
    private int _asks;

    /// <summary>It is known that all nodes can. Otherwise they are asked now, for the next time.</summary>
    public bool IsKnown
    {
        get
        {
            if (!_isDone && Interlocked.Exchange(ref _asks, 1) == 0)
                _ = AskAsync();
            return _isDone;
        }
    }

    /// <inheritdoc cref="SiteNodes.ThrowIfOlderAsync"/>
    public async ValueTask EnsureAsync(CancellationToken deadline)
    {
        if (_isDone)
            return;
        await nodes.ThrowIfOlderAsync(level, what, deadline);
        _isDone = true;
    }

    private async Task AskAsync()
    {
        await FindOlderAsync(CancellationToken.None);
        Volatile.Write(ref _asks, 0);
    }

    /// <returns>Which node is older; null: none.</returns>
    public async Task<string?> FindOlderAsync(CancellationToken deadline)
    {
        try
        {
            await EnsureAsync(deadline);
            return null;
        }
        catch (ServerException e)
        {
            return e.Message;
        }
    }
}
