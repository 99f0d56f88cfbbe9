using Regatta.Core;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>Lets a new site fetch a table's content first, and its history later or never. Thread-safe.</summary>
public interface IHistorySource
{
    /// <summary>Whether this site should now fetch the history that its tables have left out.</summary>
    bool IsWanted { get; }

    /// <summary>Fetches snapshots for <see cref="Tables.Snapshots.SnapshotPurpose.Content"/>.</summary>
    ISnapshotSource ContentSnapshots { get; }

    /// <summary>Fetches snapshots for <see cref="Tables.Snapshots.SnapshotPurpose.History"/>.</summary>
    ISnapshotSource HistorySnapshots { get; }

    /// <summary>
    /// Downloads the table with its history to this node, so that <see cref="HistorySnapshots"/> has little left to fetch. Throws like
    /// <see cref="ISnapshotSource.DownloadAndStageAsync"/>.
    /// </summary>
    Task DownloadAsync(ITableGroup group, string table, Incarnation incarnation, CancellationToken cancellationToken);
}
