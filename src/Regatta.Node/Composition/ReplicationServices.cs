using Regatta.Api.Etcd;
using Regatta.Api.RemoteSites;
using Regatta.Api.Replication;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Protocol.Replication;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Replication.Relays;

namespace Regatta.Node.Composition;

/// <summary>A relay passes the calls for the leader site on to its upstream.</summary>
internal sealed class ReplicationServices(
    ReplicationLogService log, SnapshotService snapshots, ReplicationMetadataService metadata, InvitationsService invitations, KvService kv,
    TablesService tables, EtcdForwardedService forwarded, CallRelayPolicy relayed, LeaderSiteCallRunner leaderSite,
    IEnumerable<IFeatureService> features, ReplyMemoryReserver replies, DryRunMethods dryRuns)
{
    public void AddTo(IGrpcServiceRegistry plain)
    {
        RelayingServiceRegistry port = new(plain, relayed, leaderSite, replies);
        port.Add(binder => Log.BindService(binder, log));
        port.Add(binder => Snapshot.BindService(binder, snapshots));
        port.Add(binder => Metadata.BindService(binder, metadata));
        port.Add(binder => Invitations.BindService(binder, invitations));
        port.Add(binder => Protocol.V1.KV.BindService(binder, kv));
        port.Add(binder => Protocol.V1.Tables.BindService(binder, tables));
        port.Add(binder => Protocol.V1Ext.Etcd.BindService(binder, forwarded));
        foreach (IFeatureService feature in features.Where(static feature => feature.IsForwarded))
            port.Add(feature.Bind);
        port.Add(dryRuns.BindForwarded);
    }
}
