using System.Collections.Immutable;
using System.Diagnostics;
using System.Globalization;
using System.Net;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Protocol.V1;
using static Regatta.Benchmarks.Sites.SiteCertificates;
using RequestOp = Regatta.Protocol.Mvcc.RequestOp;
using TablesClient = Regatta.Protocol.V1.Tables.TablesClient;

namespace Regatta.Benchmarks.Sites;

/// <summary>How a <see cref="RegattaSite"/> differs from a leader site of three nodes with the default options.</summary>
/// <param name="HasEtcdPort">Loads at the leader use etcd's API.</param>
/// <param name="IsGo">The program is Go Regatta.</param>
internal sealed record SiteSpec(int Nodes = 3, bool HasEtcdPort = false, bool IsGo = false, RegattaSite? Upstream = null)
{
    public ImmutableArray<string> Options { get; init; } = [];

    /// <summary>Variables for the nodes, each as NAME=VALUE.</summary>
    public ImmutableArray<string> Environment { get; init; } = [];

    /// <summary>Enables TLS on all ports, and access rules.</summary>
    public SiteCertificates? Tls { get; init; }

    /// <summary>0 to 19, as for <c>nice</c>.</summary>
    public int Niceness { get; init; }

    /// <summary>Sets the heap limit that .NET derives in a container of this size. A node derives its other limits from that.</summary>
    public SiteSpec InContainer(int mebibytes) => this with { Environment = [$"DOTNET_GCHeapHardLimit={(mebibytes << 20) / 4 * 3:X}"] };
}

/// <summary>A site of Regatta or Go Regatta, which have the same API and nearly the same options.</summary>
internal sealed class RegattaSite : Site
{
    private const string DefaultTable = "default";

    private readonly SiteSpec _spec;
    private readonly List<IPEndPoint> _peers;
    private readonly List<IPEndPoint> _replication = [];
    private readonly List<IPEndPoint> _rest = [];

    /// <summary>The etcd ports, or Go Regatta's ports for gossip.</summary>
    private readonly List<IPEndPoint> _extraEndpoints = [];
    private readonly HashSet<string> _tables = [];

    public RegattaSite(string program, SiteSpec spec) : base(program, spec.Nodes, spec.Tls)
    {
        (_spec, _peers) = (spec, [.. FreeEndpoints(spec.Nodes)]);
        if (spec is { Upstream: null, IsGo: false })
            InitSite();
        for (int node = 0; node < spec.Nodes; node++)
            StartNode(node);
    }

    public IEnumerable<string> DataDirectories => Enumerable.Range(0, _peers.Count).Select(node => $"{Directory}/{node}");

    public override ImmutableArray<IPEndPoint> EtcdEndpoints => [.. _extraEndpoints];

    public override IEnumerable<int> ServingPids => Pids.Concat(_spec.Upstream?.ServingPids ?? []);

    public Uri ReplicationAddress => new($"{Scheme}://{_replication[0]}");

    /// <summary>The name of a table of <see cref="PrepareSpreadLoadAsync"/>.</summary>
    public static string TableName(int number) => $"t{number:D3}";

    /// <summary>Where the node with this endpoint serves HTTP.</summary>
    public IPEndPoint RestEndpointOf(IPEndPoint node) => _rest[Endpoints.IndexOf(node)];

    public override async Task<LoadOptions> PrepareLeaderLoadAsync()
    {
        if (_spec.Upstream is null)
        {
            await CallWithRetryAsync(Endpoints[0], static channel => new Cluster.ClusterClient(channel).StatusAsync(new()));
            await EnsureRulesAsync(
                Program, $"access grant {Root} * admin", $"access grant {Node} * follow,forward", $"access grant {User} * read,write");
        }

        await EnsureTableAsync(DefaultTable);
        StatusResponse status =
            await CallWithRetryAsync(Endpoints[0], static channel => new Cluster.ClusterClient(channel).StatusAsync(new()));
        int leader = int.Parse(status.Tables[DefaultTable].Leader, CultureInfo.InvariantCulture) - 1;
        return LoadAt(_spec.HasEtcdPort ? _extraEndpoints[leader] : Endpoints[leader]) with { IsEtcd = _spec.HasEtcdPort };
    }

    public override async Task<LoadOptions> PrepareSpreadLoadAsync(int tables)
    {
        LoadOptions load = await base.PrepareSpreadLoadAsync(tables) with { IsEtcd = false };
        if (tables == 1)
            return load;
        foreach (int[] batch in Enumerable.Range(0, tables).Chunk(25))
            await Task.WhenAll(batch.Select(number => EnsureTableAsync(TableName(number))));
        return load with { Table = "t", Tables = tables, Keys = load.Keys / tables };
    }

    public override string[] GetCommand(string key) => Command($"kv get {key}");

    /// <summary>The program and arguments that run a command at the first node. Spaces separate the line's arguments.</summary>
    public string[] Command(string line) => [Program, .. line.Split(' ', StringSplitOptions.RemoveEmptyEntries), .. CommandOptions()];

    public override async Task PutAsync(GrpcChannel channel, string key, ByteString value) => await new KV.KVClient(channel).PutAsync(
        new() { Table = ByteString.CopyFromUtf8(DefaultTable), Key = ByteString.CopyFromUtf8(key), Value = value });

    public override async Task<bool> PutAllAsync(GrpcChannel channel, IEnumerable<(ByteString Key, ByteString Value)> records)
    {
        TxnRequest request = new() { Table = ByteString.CopyFromUtf8(DefaultTable) };
        request.Success.AddRange(records.Select(static kv => new RequestOp { RequestPut = new() { Key = kv.Key, Value = kv.Value } }));
        return (await new KV.KVClient(channel).TxnAsync(request, deadline: LoadBenchmark.Deadline())).Succeeded;
    }

    /// <summary>Completes when all nodes serve what the other site has in its default table now.</summary>
    public async Task CatchUpAsync(RegattaSite other) => await WaitForRevisionAsync(DefaultTable, await other.RevisionAsync());

    /// <summary>The revision of the default table.</summary>
    public async Task<long> RevisionAsync()
    {
        RangeRequest read = new() { Table = ByteString.CopyFromUtf8(DefaultTable), Key = ByteString.CopyFrom(1), Linearizable = true };
        return (long)(await CallWithRetryAsync(Endpoints[0], channel => new KV.KVClient(channel).RangeAsync(read))).Header.Revision;
    }

    /// <summary>Runs <c>regatta node add</c>, and starts that node.</summary>
    public async Task AddNodeAsync()
    {
        _peers.AddRange(FreeEndpoints(1));
        Endpoints = Endpoints.AddRange(FreeEndpoints(1));
        await RunAsync(Command($"node add {_peers.Count}={_peers[^1]}"));
        StartNode(_peers.Count - 1, "--raft.join");
    }

    /// <summary>The values that a key of the default table gets from now on.</summary>
    public async IAsyncEnumerable<ByteString> WatchAsync(string key)
    {
        using GrpcChannel channel = Connect(Endpoints[0]);
        using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call = new KV.KVClient(channel).Watch();
        await call.RequestStream.WriteAsync(
            new() { Create = new() { WatchId = 1, Table = ByteString.CopyFromUtf8(DefaultTable), Key = ByteString.CopyFromUtf8(key) } });
        await foreach (WatchEvent change in call.ResponseStream.ReadAllAsync().SelectMany(static message => message.Events))
            yield return change.Kv.Value;
    }

    /// <summary>Completes when all nodes serve the table at this revision or a later one.</summary>
    public async Task WaitForRevisionAsync(string table, long revision)
    {
        RangeRequest read = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            Key = ByteString.CopyFrom(1),
            Linearizable = true,
            MinRevision = (ulong)revision,
        };
        foreach (IPEndPoint node in Endpoints)
            await CallWithRetryAsync(node, channel => new KV.KVClient(channel).RangeAsync(read, deadline: LoadBenchmark.Deadline()));
    }

    // The result is ignored, because an older baseline has no such command, and needs none.
    private void InitSite()
    {
        string[] admin = Tls is null ? [] : ["--admin", Root];
        ProcessStartInfo start = new(Program, ["site", "init", "--data-dir", $"{Directory}/0", .. admin]) { RedirectStandardError = true };
        using Process init = Process.Start(start)!;
        init.WaitForExit();
    }

    private void StartNode(int node, params string[] options)
    {
        _replication.AddRange(FreeEndpoints(1));
        _rest.AddRange(FreeEndpoints(1));
        _extraEndpoints.AddRange(FreeEndpoints(1));
        string members = string.Join(',', _peers.Select(static (peer, index) => $"{index + 1}={peer}"));
        Start([
            _spec.Upstream is null ? "leader" : "follower", $"--raft.node-id={node + 1}", $"--raft.initial-members={members}",
            $"--raft.address={_peers[node]}", $"--api.address=http://{Endpoints[node]}", $"--rest.address=http://{_rest[node]}",
            .. OptionsOf(node), .. Tls?.Options(Node, "--tls.cert", "--tls.key", "--tls.ca") ?? [], .. _spec.Options, .. options,
        ], _spec.Niceness, _spec.Environment);
    }

    private IEnumerable<string> OptionsOf(int node)
    {
        if (_spec.Upstream is { } leaderSite)
            yield return $"--replication.leader-address={Scheme}://{leaderSite._replication[0]}";
        if (_spec.Upstream is null || !_spec.IsGo)
            yield return $"--replication.address=http://{_replication[node]}";
        if (_spec.HasEtcdPort)
            yield return $"--etcd.listen={_extraEndpoints[node].Port}={DefaultTable}";
        if (!_spec.IsGo)
        {
            yield return $"--data-dir={Directory}/{node}";
            yield break;
        }

        yield return $"--memberlist.address={_extraEndpoints[node]}";
        yield return $"--raft.node-host-dir={Directory}/{node}/raft";
        yield return $"--raft.state-machine-dir={Directory}/{node}/state";
    }

    /// <summary>Completes when all nodes serve the table.</summary>
    private async Task EnsureTableAsync(string name)
    {
        if (!_tables.Add(name))
            return;
        // A site creates the table of an etcd port itself.
        if (_spec.Upstream is null && !(_spec.HasEtcdPort && name == DefaultTable))
            await CallWithRetryAsync(Endpoints[0], channel => new TablesClient(channel).CreateAsync(new() { Name = name }));
        await WaitForRevisionAsync(name, revision: 0);
    }
}
