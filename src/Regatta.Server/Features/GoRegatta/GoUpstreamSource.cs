using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>Go Regatta has no catalogue, so <see cref="GoTableListSync"/> polls its list of tables instead.</summary>
internal sealed class GoUpstreamSource(GoLeaderSiteClient leader, GoTableListSync tableList) : IUpstreamSource
{
    public UpstreamKind Kind => GoRegattaUpstream.Kind;

    public ILeaderSiteClient Changes => leader;

    public ISnapshotSource Snapshots => leader;

    public PullStatus? GetTableListStatus(SitePuller puller) => tableList.Status;
}
