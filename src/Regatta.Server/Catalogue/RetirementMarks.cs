using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Knows which tables are about to be deleted or replaced. The mark is normally in the table's own log. A table without a quorum is marked
/// in the catalogue instead. Marks are never removed. Thread-safe.
/// </summary>
internal sealed class RetirementMarks(ITableGroup catalogue)
{
    private readonly ConcurrentDictionary<long, bool> _loaded = [];

    /// <summary>Cheap enough for every call. A mark in the catalogue counts only after <see cref="Load"/>.</summary>
    public bool IsMarked(ITableGroup table) => table.Reader.IsPendingDeleteOrReplace || _loaded.ContainsKey(table.GroupId);

    /// <returns>The revision of the mark, or null if the catalogue did not commit it in time.</returns>
    /// <exception cref="ServerException">The catalogue refuses writes.</exception>
    public async Task<long?> MarkInCatalogueAsync(long groupId, CancellationToken cancellationToken)
    {
        if (FindRevision(groupId) is { } revision)
            return revision;
        TxnCommand mark = new([], [new TxnOp.Put(CatalogueKeys.RetiringKey(groupId), default, WantPrevious: false)], []);
        return await catalogue.ProposeAsync(mark, cancellationToken) switch
        {
            { Result: TxnResult marked } => marked.Revision,
            { Result: NotLeaderSiteResult } => throw ServerError.NotLeaderSite.ToException(),
            { Failure: GroupFailure.DiskFull, Reason: { } reason } => throw new ServerException(ErrorKind.DiskFull, reason),
            _ => null,
        };
    }

    /// <summary>Remembers the table's mark, if this node's catalogue has one.</summary>
    public void Load(long groupId)
    {
        if (FindRevision(groupId) is not null)
            _loaded[groupId] = true;
    }

    private long? FindRevision(long groupId) =>
        catalogue.Reader.Get(CatalogueKeys.RetiringKey(groupId), withValue: false) is { Found: true } read ? read.Header.ModRevision : null;
}
