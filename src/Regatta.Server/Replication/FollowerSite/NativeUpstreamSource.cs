using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>The upstream's list of tables is its catalogue, which is pulled like any other table.</summary>
internal sealed class NativeUpstreamSource(IRemoteSiteClient sites, RevocationSafeSnapshotSource snapshots) : IUpstreamSource
{
    public UpstreamKind Kind => UpstreamKind.Native;

    public ILeaderSiteClient Changes => sites;

    public ISnapshotSource Snapshots => snapshots;

    public PullStatus? GetTableListStatus(SitePuller puller) => puller.GetStatus(CatalogueKeys.CatalogueGroupId);
}
