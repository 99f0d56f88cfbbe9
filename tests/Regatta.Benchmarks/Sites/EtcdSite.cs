using System.Collections.Immutable;
using System.Net;
using Google.Protobuf;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Protocol.Etcd;
using static Regatta.Benchmarks.Sites.SiteCertificates;

namespace Regatta.Benchmarks.Sites;

/// <summary>A cluster of etcd. <c>etcdctl</c> must be in the program's directory.</summary>
internal sealed class EtcdSite : Site
{
    public EtcdSite(string program, int nodes, SiteCertificates? tls, params string[] options) : base(program, nodes, tls)
    {
        ImmutableArray<IPEndPoint> peers = FreeEndpoints(nodes);
        string members = string.Join(',', peers.Select((peer, node) => $"n{node}={Scheme}://{peer}"));
        for (int node = 0; node < nodes; node++)
        {
            string clientUrl = $"{Scheme}://{Endpoints[node]}", peerUrl = $"{Scheme}://{peers[node]}";
            Start([
                $"--name=n{node}", $"--listen-client-urls={clientUrl}", $"--advertise-client-urls={clientUrl}",
                $"--listen-peer-urls={peerUrl}", $"--initial-advertise-peer-urls={peerUrl}",
                $"--initial-cluster={members}", "--log-level=error", .. TlsOptions(), .. options,
            ]);
        }
    }

    /// <summary>Such as "etcd 3.6.13".</summary>
    public static async Task<string> NameAsync(string program) => "etcd " + (await RunAsync(program, "--version")).Split()[2];

    public override async Task<LoadOptions> PrepareLeaderLoadAsync()
    {
        foreach (IPEndPoint node in Endpoints)
        {
            await CallWithRetryAsync(node, static channel => new KV.KVClient(channel).RangeAsync(new() { Key = ByteString.CopyFrom(1) }));
            await EnsureRulesAsync(
                Program + "ctl", $"user add {Root} --no-password", "role add root", $"user grant-role {Root} root",
                $"user add {User} --no-password", "role add writer", "role grant-permission writer readwrite 0 --from-key",
                $"user grant-role {User} writer", "auth enable");
            StatusResponse status =
                await CallWithRetryAsync(node, static channel => new Maintenance.MaintenanceClient(channel).StatusAsync(new()));
            if (status.Leader == status.Header.MemberId)
                return LoadAt(node) with { IsEtcd = true };
        }

        throw new IOException("etcd has no leader");
    }

    public override string[] GetCommand(string key) => [Program + "ctl", "get", key, .. CommandOptions()];

    public override async Task PutAsync(GrpcChannel channel, string key, ByteString value) =>
        await new KV.KVClient(channel).PutAsync(new() { Key = ByteString.CopyFromUtf8(key), Value = value });

    public override Task<bool> PutAllAsync(GrpcChannel channel, IEnumerable<(ByteString Key, ByteString Value)> records) =>
        PutAllThroughEtcdApiAsync(channel, records);

    /// <summary>Like <see cref="PutAllAsync"/>, at any server with etcd's API.</summary>
    public static async Task<bool> PutAllThroughEtcdApiAsync(GrpcChannel channel, IEnumerable<(ByteString Key, ByteString Value)> records)
    {
        IEnumerable<RequestOp> puts =
            records.Select(static kv => new RequestOp { RequestPut = new() { Key = kv.Key, Value = kv.Value } });
        return (await new KV.KVClient(channel).TxnAsync(new() { Success = { puts } })).Succeeded;
    }

    private string[] TlsOptions() => Tls is null ? [] :
    [
        "--client-cert-auth", .. Tls.Options(Node, "--cert-file", "--key-file", "--trusted-ca-file"),
        "--peer-client-cert-auth", .. Tls.Options(Node, "--peer-cert-file", "--peer-key-file", "--peer-trusted-ca-file"),
        // As etcd recommends for production. On a TLS port that it shares with HTTP, it serves gRPC through Go's slower HTTP server.
        $"--listen-client-http-urls=https://{FreeEndpoints(1)[0]}",
    ];
}
