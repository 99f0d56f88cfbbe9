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

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Sends administrative requests (table hashes, addresses, limits) to the nodes of the site. This node is called directly,
/// the others over the connections between nodes. Thread-safe.
/// </summary>
internal sealed class SiteNodes(SiteRpc rpc, ISiteLink link, ServerOptions options, NodeAddresses addresses, TableHashing hashing)
    : ISiteCalls
{
    // How long to wait for another node's answer, so that a node that is down cannot stall calls such as listing the members.
    private static readonly TimeSpan DescribeTimeout = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<(long Node, string Table), (string Name, string Url)> _etcdMembers = new();

    public ImmutableArray<long> Members => link.Nodes;

    /// <summary>The URL at which other sites reach this node, or an empty string if there is none.</summary>
    public string ReplicationUrl => addresses.ForSites?.GetLeftPart(UriPartial.Authority) ?? "";

    public Task<NodeHashes> HashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline) =>
        nodeId == options.RaftNodeId
            ? hashing.HashAsync(table, revision, deadline)
            : AskForHashesAsync(nodeId, revision, new NodeRequest { Hash = Request(table, revision) }, deadline);

    public Task<NodeHashes> ChainAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline) =>
        nodeId == options.RaftNodeId
            ? hashing.ChainAsync(table, revision, deadline)
            : AskForHashesAsync(nodeId, revision, new NodeRequest { Chain = Request(table, revision) }, deadline);

    public async Task<Member> DescribeAsync(long nodeId, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return Self();
        if (await AskSoonAsync(nodeId, new NodeRequest { Member = new MemberRequest() }, deadline)
            is { ResponseCase: NodeResponse.ResponseOneofCase.Member } answer)
            return answer.Member;
        Member silent = new() { Id = Text(nodeId) };
        silent.PeerURLs.Add(link.AddressOf(nodeId));
        return silent;
    }

    /// <summary>Asks all nodes of the site for their names and addresses, in parallel. See <see cref="DescribeAsync"/>.</summary>
    public Task<Member[]> DescribeAllAsync(CancellationToken deadline) =>
        Task.WhenAll(Members.Select(node => DescribeAsync(node, deadline)));

    /// <summary>
    /// Returns the replication URLs of this site's nodes, starting with this node. Nodes that do not answer are left out.
    /// </summary>
    public async Task<string[]> ReplicationUrlsAsync(CancellationToken deadline)
    {
        var others = await rpc.AskOthersAsync(new NodeRequest { ReplicationUrl = new() }, DescribeTimeout, deadline);
        return [.. others.Select(static one => one.Answer.ReplicationUrl).Prepend(ReplicationUrl).Except([""])];
    }

    public async Task<int> MostTablesAsync(long nodeId, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return options.OpenFiles.MaxTables;
        return await AskSoonAsync(nodeId, new NodeRequest { TableLimit = new TableLimitRequest() }, deadline)
            is { ResponseCase: NodeResponse.ResponseOneofCase.TableLimit } answer
            ? answer.TableLimit.Most
            : int.MaxValue;
    }

    /// <summary>
    /// Returns a node's entry for the etcd member list, including the URL at which it serves the table. If the node does not answer, uses
    /// its last known name and URL. If no name is known, uses the node id, because etcd clients assume that a nameless member has never
    /// started.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    public async Task<Member> LastKnownAsync(long nodeId, string table, CancellationToken deadline)
    {
        Task<string> asking = EtcdUrlAsync(nodeId, table, deadline);
        Member member = await DescribeAsync(nodeId, deadline);
        (string name, string url) = _etcdMembers.GetValueOrDefault((nodeId, table), (Text(nodeId), ""));
        name = member.Name.Length > 0 ? member.Name : name;
        url = await asking is { Length: > 0 } answer ? answer : url;
        _etcdMembers[(nodeId, table)] = (name, url);
        string[] urls = url.Length > 0 ? [url] : [];
        return new Member { Id = member.Id, Name = name, PeerURLs = { member.PeerURLs }, ClientURLs = { urls } };
    }

    public async Task<long> RevisionAtAsync(long nodeId, ServedTable table, DateTimeOffset time, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return RevisionTimes.RevisionAt(table.Group.Reader, time);
        RevisionAtRequest asked = new() { Table = ByteString.CopyFromUtf8(table.Name), TimeMs = time.ToUnixTimeMilliseconds() };
        return await AskSoonAsync(
            nodeId, new NodeRequest { RevisionAt = asked }, deadline) is { ResponseCase: NodeResponse.ResponseOneofCase.RevisionAt } answer
            ? (long)answer.RevisionAt.Revision
            : 0;
    }

    public async Task<ServerError?> MoveLeaderAsync(ServedTable table, long nodeId, CancellationToken deadline) =>
        await table.Group.MoveLeaderAsync(nodeId, deadline) is { } obstacle ? new ServerError(ErrorKind.Unavailable, obstacle) : null;

    /// <summary>Returns the URL at which etcd clients reach a table on the given node.</summary>
    /// <returns>An empty string if the node has no etcd port for the table, or does not answer quickly.</returns>
    private async Task<string> EtcdUrlAsync(long nodeId, string table, CancellationToken deadline)
    {
        if (nodeId == options.RaftNodeId)
            return addresses.EtcdUrlOf(table);
        EtcdUrlRequest asked = new() { Table = ByteString.CopyFromUtf8(table) };
        return (await AskSoonAsync(nodeId, new NodeRequest { EtcdUrl = asked }, deadline))?.EtcdUrl?.Url ?? "";
    }

    /// <returns>The node's answer, or null if it did not answer in time.</returns>
    private Task<NodeResponse?> AskSoonAsync(long nodeId, NodeRequest question, CancellationToken deadline) =>
        rpc.TryAskAsync(nodeId, question, DescribeTimeout, deadline);

    private async Task<NodeHashes> AskForHashesAsync(long nodeId, long revision, NodeRequest question, CancellationToken deadline)
    {
        question.Id = ByteString.CopyFrom(Guid.NewGuid().ToByteArray());
        try
        {
            NodeResponse answer = await rpc.AskAsync(nodeId, question, deadline);
            return SiteRpc.ErrorOf(answer) is { } error ? NodeHashes.Failed(nodeId, revision, error) : NodeHashes.Of(answer.Hash);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // Tell the other node to stop hashing. Sending this once is enough: it cannot arrive before the request that it cancels, and if
            // the connection breaks, the node stops hashing anyway.
            if (e is OperationCanceledException)
                _ = AskSoonAsync(nodeId, new NodeRequest { Withdrawn = question.Id }, CancellationToken.None);
            string why = e is OperationCanceledException ? "the deadline passed" : e.Message;
            return NodeHashes.Failed(nodeId, revision, new ServerError(ErrorKind.Unavailable, $"node {nodeId} did not answer: {why}"));
        }
    }

    /// <summary>Returns this node's id, name and addresses.</summary>
    public Member Self()
    {
        Member self = new() { Id = Text(options.RaftNodeId), Name = options.EffectiveNodeName };
        self.PeerURLs.Add(link.AddressOf(options.RaftNodeId));
        self.ClientURLs.Add(addresses.Advertised);
        return self;
    }

    private static TableHashRequest Request(ServedTable table, long revision) =>
        new() { Table = ByteString.CopyFromUtf8(table.Name), Revision = (ulong)revision };

    private static string Text(long nodeId) => nodeId.ToString(CultureInfo.InvariantCulture);
}
