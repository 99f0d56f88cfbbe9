using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Tables;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Fetches the omitted history at standbys and relays, once the node serves all its tables. Watches resume there after a promotion, other
/// sites catch up from there, and an undo reads it. Thread-safe.
/// </summary>
internal sealed class UpstreamHistorySource(UpstreamSnapshotFetcher snapshots, SitePlacements placements, InitialSyncStore initialSync)
    : IHistorySource
{
    public bool IsWanted => !initialSync.IsInitialSyncPending && placements.IsStandbyOrRelay;

    public ISnapshotSource ContentSnapshots { get; } = snapshots.For(SnapshotPurpose.Content);

    public ISnapshotSource HistorySnapshots { get; } = snapshots.For(SnapshotPurpose.History);

    public Task DownloadAsync(ITableGroup group, string table, Incarnation incarnation, CancellationToken cancellationToken) =>
        snapshots.DownloadHistoryAsync(group, table, incarnation, cancellationToken);
}
