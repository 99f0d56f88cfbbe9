using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Refuses a new table if a node of the site could not open it within its limit of open files. Every node stores every table, so the node
/// with the lowest limit decides. Thread-safe.
/// </summary>
internal sealed class TableAdmission(ISiteCalls site, ServedTables served)
{
    /// <summary>The number of tables that this node is currently creating.</summary>
    private int _creating;

    /// <summary>Runs <c>create</c> if every node of the site can open one more table.</summary>
    /// <exception cref="ServerException">There are too many tables.</exception>
    public async Task<T> RunAsync<T>(Func<Task<T>> create, CancellationToken cancellationToken)
    {
        int creating = Interlocked.Increment(ref _creating);
        try
        {
            return await FindShortageAsync(creating, cancellationToken) is { } shortage
                ? throw ServerError.Precondition($"the table was not created: {shortage}").ToException()
                : await create();
        }
        finally
        {
            Interlocked.Decrement(ref _creating);
        }
    }

    /// <summary>
    /// Checks whether the site has room for the given number of additional tables, without reserving it. Returns null if so, otherwise the
    /// reason.
    /// </summary>
    public Task<string?> ShortageAsync(int more, CancellationToken cancellationToken) =>
        FindShortageAsync(Volatile.Read(ref _creating) + more, cancellationToken);

    private async Task<string?> FindShortageAsync(int creating, CancellationToken cancellationToken)
    {
        TableSnapshot tables = served.Snapshot;
        int count = tables.Tables.Count + tables.Faults.Count + creating;
        foreach ((long nodeId, int most) in await Task.WhenAll(
            site.Members.Select(async id => (id, await site.MostTablesAsync(id, cancellationToken)))))
        {
            if (count > most)
                return TableLimit.TooMany(nodeId, most);
        }

        return null;
    }
}
