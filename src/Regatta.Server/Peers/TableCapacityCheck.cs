using Regatta.Server.Catalogue;

namespace Regatta.Server.Peers;

/// <summary>
/// Refuses a new table if a node of the site could not open it within its limit of open files. Every node stores every table, so the node
/// with the lowest limit decides. Thread-safe.
/// </summary>
internal sealed class TableCapacityCheck(INodeAdminClient site, ServedTables served)
{
    private int _pendingCreateCount;

    /// <summary>Runs <c>create</c> if every node of the site can open one more table.</summary>
    /// <exception cref="ServerException">There are too many tables.</exception>
    public async Task<T> RunAsync<T>(Func<Task<T>> create, CancellationToken cancellationToken)
    {
        int newTableCount = Interlocked.Increment(ref _pendingCreateCount);
        try
        {
            if (await FindShortageAsync(newTableCount, isTemporary: false, cancellationToken) is { } shortage)
                throw ServerError.FailedPrecondition($"the table was not created: {shortage}").ToException();
            return await create();
        }
        finally
        {
            Interlocked.Decrement(ref _pendingCreateCount);
        }
    }

    /// <summary>Runs <c>replace</c> if every node of the site can open a table's replacement beside it.</summary>
    /// <exception cref="ServerException">There are too many tables.</exception>
    public async Task<T> RunReplacementAsync<T>(Func<Task<T>> replace, CancellationToken cancellationToken)
    {
        int newTableCount = Volatile.Read(ref _pendingCreateCount) + 1;
        if (await FindShortageAsync(newTableCount, isTemporary: true, cancellationToken) is { } shortage)
            throw ServerError.FailedPrecondition($"the table was not replaced: {shortage}").ToException();
        return await replace();
    }

    /// <summary>
    /// Checks whether the site has room for the given number of additional tables, without reserving it. Returns null if so, otherwise the
    /// reason.
    /// </summary>
    public Task<string?> CheckCapacityAsync(int extraTables, CancellationToken cancellationToken) =>
        FindShortageAsync(Volatile.Read(ref _pendingCreateCount) + extraTables, isTemporary: false, cancellationToken);

    private async Task<string?> FindShortageAsync(int newTableCount, bool isTemporary, CancellationToken cancellationToken)
    {
        ServedTableSet tables = served.Snapshot;
        int count = tables.Tables.Count + tables.Faults.Count + newTableCount;
        foreach ((long nodeId, int maxTables) in await Task.WhenAll(
            site.Members.Select(async id => (id, await site.GetMaxTablesAsync(id, cancellationToken)))))
        {
            int limit = isTemporary ? TableCountLimit.GetMaxOpenTables(maxTables) : maxTables;
            if (count > limit)
                return TableCountLimit.TooManyTablesMessage(nodeId, maxTables);
        }

        return null;
    }
}
