using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>Where <see cref="SiteFollower"/> gets the tables from, for one kind of upstream. Thread-safe.</summary>
internal interface IUpstreamSource
{
    UpstreamKind Kind { get; }

    ILeaderSiteClient Changes { get; }

    ISnapshotSource Snapshots { get; }

    /// <summary>Returns how this node follows the upstream's list of tables. Null if another node does that.</summary>
    /// <param name="puller">The puller that uses this source.</param>
    PullStatus? GetTableListStatus(SitePuller puller);
}
