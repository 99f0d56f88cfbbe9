using System.Collections.Immutable;
using System.Net;
using Google.Protobuf;
using Regatta.Benchmarks.Load;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Sites;

/// <summary>A cluster of etcd with its default options. <c>etcdctl</c> must be in the program's directory.</summary>
internal sealed class EtcdSite : Site
{
    public EtcdSite(string program, int nodes) : base(program, nodes)
    {
        ImmutableArray<IPEndPoint> peers = FreeEndpoints(nodes);
        string members = string.Join(',', peers.Select(static (peer, node) => $"n{node}=http://{peer}"));
        for (int node = 0; node < nodes; node++)
        {
            Start([
                $"--name=n{node}", $"--listen-client-urls=http://{Endpoints[node]}", $"--advertise-client-urls=http://{Endpoints[node]}",
                $"--listen-peer-urls=http://{peers[node]}", $"--initial-advertise-peer-urls=http://{peers[node]}",
                $"--initial-cluster={members}", "--log-level=error",
            ]);
        }
    }

    public override async Task<LoadOptions> AtLeaderAsync()
    {
        foreach (IPEndPoint node in Endpoints)
        {
            await UntilAnsweredAsync(node, static channel => new KV.KVClient(channel).RangeAsync(new() { Key = ByteString.CopyFrom(1) }));
            StatusResponse status =
                await UntilAnsweredAsync(node, static channel => new Maintenance.MaintenanceClient(channel).StatusAsync(new()));
            if (status.Leader == status.Header.MemberId)
                return new LoadOptions { IsEtcd = true, Endpoints = [node], ServerPids = Pids };
        }

        throw new IOException("etcd has no leader");
    }

    public override string[] GetCommand(string key) => [Program + "ctl", "get", key, $"--endpoints={Endpoints[0]}"];
}
