using System.Collections.Immutable;
using System.Net;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;

namespace Regatta.Benchmarks.Sites;

/// <summary>A cluster with a gRPC API.</summary>
/// <param name="tls">Null: no TLS and no access rules.</param>
internal abstract class Site(string program, int nodes, SiteCertificates? tls) : NodeProcesses(program, nodes)
{
    private bool _hasRules;

    /// <summary>Where each node serves etcd's API.</summary>
    public virtual ImmutableArray<IPEndPoint> EtcdEndpoints => Endpoints;

    /// <summary>The processes that work for a call at this site.</summary>
    public virtual IEnumerable<int> ServingPids => Pids;

    protected SiteCertificates? Tls => tls;

    protected string Scheme => tls is null ? "http" : "https";

    /// <summary>A load on the node that leads the default table.</summary>
    public abstract Task<LoadOptions> PrepareLeaderLoadAsync();

    /// <summary>A load on all nodes, spread over so many tables if the server has tables.</summary>
    public virtual async Task<LoadOptions> PrepareSpreadLoadAsync(int tables) =>
        await PrepareLeaderLoadAsync() with { Endpoints = Endpoints, Connections = 2 * Endpoints.Length };

    /// <summary>The program and arguments with which a user reads a key.</summary>
    public abstract string[] GetCommand(string key);

    /// <summary>Writes to the default table.</summary>
    public abstract Task PutAsync(GrpcChannel channel, string key, ByteString value);

    /// <summary>Writes to the default table in one transaction, and returns whether it succeeded.</summary>
    public abstract Task<bool> PutAllAsync(GrpcChannel channel, IEnumerable<(ByteString Key, ByteString Value)> records);

    public GrpcChannel Connect(IPEndPoint node, string user = SiteCertificates.User) =>
        GrpcChannel.ForAddress(AddressOf(node), new() { HttpHandler = CreateHandler(user), DisposeHttpClient = true });

    public Uri AddressOf(IPEndPoint node) => new($"{Scheme}://{node}");

    public SocketsHttpHandler CreateHandler(string user = SiteCertificates.User) =>
        new() { UseProxy = false, SslOptions = tls?.StoreOf(user).Current.ForClient(SiteCertificates.Node) };

    protected LoadOptions LoadAt(IPEndPoint node) =>
        new() { Endpoints = [node], ServerPids = Pids, Certificates = tls?.StoreOf(SiteCertificates.User) };

    /// <summary>For <c>regatta</c> and <c>etcdctl</c> alike.</summary>
    protected string[] CommandOptions(string user = SiteCertificates.User) =>
        [$"--endpoints={Scheme}://{Endpoints[0]}", .. tls?.Options(user, "--cert", "--key", "--cacert") ?? []];

    /// <summary>With TLS, runs the commands once as the administrator.</summary>
    /// <exception cref="IOException">One has failed, or a client without rights can still write.</exception>
    protected async Task EnsureRulesAsync(string tool, params string[] commands)
    {
        if (tls is null || _hasRules)
            return;
        foreach (string command in commands)
            await RunAsync([tool, .. command.Split(' '), .. CommandOptions(SiteCertificates.Root)]);
        using GrpcChannel unauthorized = Connect(Endpoints[0], SiteCertificates.Unauthorized);
        try
        {
            await PutAsync(unauthorized, "denied", ByteString.Empty);
            throw new IOException($"{Program} does not enforce its access rules");
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.PermissionDenied)
        {
            _hasRules = true;
        }
    }

    /// <summary>Repeats a call of the administrator until a node answers it.</summary>
    protected Task<T> CallWithRetryAsync<T>(IPEndPoint node, Func<GrpcChannel, AsyncUnaryCall<T>> call) =>
        RetryAsync<T, RpcException>(async () =>
        {
            using GrpcChannel channel = Connect(node, SiteCertificates.Root);
            return await call(channel);
        });
}
