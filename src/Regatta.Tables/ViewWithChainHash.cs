using Regatta.Core;

namespace Regatta.Tables;

/// <summary>
/// A read-only view of a table right after one Raft log entry, so that its content is the same on all nodes. Not thread-safe.
/// </summary>
/// <param name="View">The view of the data; disposed with this record.</param>
public sealed record ViewWithChainHash(ITableView View, ChainHash Chain) : IDisposable
{
    public void Dispose() => View.Dispose();
}
