using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Globalization;
using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Peers;

/// <summary>
/// Sends administrative requests (table hashes, addresses, limits) to the nodes of the site. This node is called directly,
/// the others over the connections between nodes. Thread-safe.
/// </summary>
internal sealed class NodeAdminClient(
    PeerRpcClient rpc, ISitePeerRpc link, ServerOptions options, NodeAddresses addresses, TableHashing hashing)
    : INodeAdminClient
{
    // How long to wait for another node's answer, so that a node that is down cannot stall calls such as listing the members.
    private static readonly TimeSpan DescribeTimeout = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<(long Node, string Table), (string Name, string Url)> _etcdMemberCache = new();

    public ImmutableArray<long> Members => link.Nodes;

    public string ReplicationUrl => addresses.ReplicationUrl?.GetLeftPart(UriPartial.Authority) ?? "";

    public Task<ReplicaHashes> HashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return hashing.HashAsync(table, revision, deadline);
        return RequestHashesAsync(nodeId, revision, new NodeRequest { Hash = CreateHashRequest(table, revision) }, deadline);
    }

    public Task<ReplicaHashes> GetChainHashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return hashing.GetChainHashAsync(table, revision, deadline);
        return RequestHashesAsync(nodeId, revision, new NodeRequest { Chain = CreateHashRequest(table, revision) }, deadline);
    }

    public async Task<Member> DescribeAsync(long nodeId, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return LocalMember();
        return (await TryCallAsync(nodeId, new NodeRequest { Member = new() }, deadline))?.Member
            ?? new Member { Id = FormatId(nodeId), PeerURLs = { link.GetAddress(nodeId) } };
    }

    public Task<Member[]> DescribeAllAsync(CancellationToken deadline) =>
        Task.WhenAll(Members.Select(node => DescribeAsync(node, deadline)));

    /// <summary>
    /// Returns the replication URLs of this site's nodes, starting with this node. Nodes that do not answer are left out.
    /// </summary>
    public async Task<string[]> GetReplicationUrlsAsync(CancellationToken deadline)
    {
        var responses = await rpc.CallPeersAsync(new NodeRequest { ReplicationUrl = new() }, DescribeTimeout, deadline);
        return [.. responses.Select(static peer => peer.Response.ReplicationUrl).Prepend(ReplicationUrl).Except([""])];
    }

    public async Task<int> GetMaxTablesAsync(long nodeId, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return options.OpenFiles.MaxTables;
        return (await TryCallAsync(nodeId, new NodeRequest { TableLimit = new() }, deadline))?.TableLimit?.Most ?? int.MaxValue;
    }

    /// <summary>
    /// Returns a node's entry for the etcd member list, including the URL at which it serves the table. If the node does not answer, uses
    /// its last known name and URL. If no name is known, uses the node id, because etcd clients assume that a nameless member has never
    /// started.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    public async Task<Member> GetEtcdMemberAsync(long nodeId, string table, CancellationToken deadline)
    {
        Task<string> urlTask = GetEtcdUrlAsync(nodeId, table, deadline);
        Member member = await DescribeAsync(nodeId, deadline);
        (string name, string url) = _etcdMemberCache.GetValueOrDefault((nodeId, table), (FormatId(nodeId), ""));
        name = member.Name.Length > 0 ? member.Name : name;
        string currentUrl = await urlTask;
        url = currentUrl.Length > 0 ? currentUrl : url;
        _etcdMemberCache[(nodeId, table)] = (name, url);
        string[] urls = url.Length > 0 ? [url] : [];
        // etcd's tools parse these as URLs, and accept only etcd's own schemes.
        IEnumerable<string> peerUrls = member.PeerURLs.Where(static address => address.Length > 0)
            .Select(address => $"{(addresses.PeersUseTls ? "https" : "http")}://{address}");
        return new Member { Id = member.Id, Name = name, PeerURLs = { peerUrls }, ClientURLs = { urls } };
    }

    public async Task<long> GetRevisionAtAsync(long nodeId, ServedTable table, DateTimeOffset time, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return RevisionTimes.RevisionAt(table.Group.Reader, time);
        RevisionAtRequest request = new() { Table = ByteString.CopyFromUtf8(table.Name), TimeMs = time.ToUnixTimeMilliseconds() };
        return (long)((await TryCallAsync(nodeId, new NodeRequest { RevisionAt = request }, deadline))?.RevisionAt?.Revision ?? 0);
    }

    public async Task<ServerError?> MoveLeaderAsync(ServedTable table, long nodeId, CancellationToken deadline)
    {
        if (await table.Group.MoveLeaderAsync(nodeId, deadline) is not { } error)
            return null;
        return new ServerError(ErrorKind.Unavailable, error);
    }

    /// <returns>An empty string if the node has no etcd port for the table, or does not answer quickly.</returns>
    private async Task<string> GetEtcdUrlAsync(long nodeId, string table, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return addresses.EtcdUrlOf(table);
        EtcdUrlRequest request = new() { Table = ByteString.CopyFromUtf8(table) };
        return (await TryCallAsync(nodeId, new NodeRequest { EtcdUrl = request }, deadline))?.EtcdUrl?.Url ?? "";
    }

    private Task<NodeResponse?> TryCallAsync(long nodeId, NodeRequest request, CancellationToken deadline) =>
        rpc.TryCallAsync(nodeId, request, DescribeTimeout, deadline);

    private async Task<ReplicaHashes> RequestHashesAsync(long nodeId, long revision, NodeRequest request, CancellationToken deadline)
    {
        request.Id = ByteString.CopyFrom(Guid.NewGuid().ToByteArray());
        try
        {
            NodeResponse response = await rpc.CallAsync(nodeId, request, deadline);
            if (PeerRpcClient.ErrorOf(response) is { } error)
                return ReplicaHashes.Failed(nodeId, revision, error);
            return ReplicaHashes.FromMessage(response.Hash);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // Tell the other node to stop hashing. Sending this once is enough: it cannot arrive before the request that it cancels, and if
            // the connection breaks, the node stops hashing anyway.
            if (e is OperationCanceledException)
                _ = TryCallAsync(nodeId, new NodeRequest { Withdrawn = request.Id }, CancellationToken.None);
            string reason = e is OperationCanceledException ? "the deadline passed" : e.Message;
            return ReplicaHashes.Failed(
                nodeId, revision, new ServerError(ErrorKind.Unavailable, $"node {nodeId} did not answer: {reason}"));
        }
    }

    public Member LocalMember()
    {
        Member self = new() { Id = FormatId(options.RaftNodeId), Name = options.EffectiveNodeName };
        self.PeerURLs.Add(link.GetAddress(options.RaftNodeId));
        self.ClientURLs.Add(addresses.AdvertisedUrl);
        return self;
    }

    private static TableHashRequest CreateHashRequest(ServedTable table, long revision) =>
        new() { Table = ByteString.CopyFromUtf8(table.Name), Revision = (ulong)revision };

    private static string FormatId(long nodeId) => nodeId.ToString(CultureInfo.InvariantCulture);
}
