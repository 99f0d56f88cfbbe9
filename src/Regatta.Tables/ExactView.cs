using Regatta.Core;

namespace Regatta.Tables;

/// <summary>
/// A read-only view of a table right after one Raft log entry, so that its content is the same on all nodes. Not thread-safe.
/// </summary>
/// <param name="View">Disposed with this.</param>
/// <param name="Chain">Chain hash at the view's revision.</param>
public sealed record ExactView(ITableView View, ChainHash Chain) : IDisposable
{
    public void Dispose() => View.Dispose();
}
