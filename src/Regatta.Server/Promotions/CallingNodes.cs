using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Promotions;

/// <summary>A node of a site that is ahead, which keeps calling this site.</summary>
/// <param name="Via">The node of this site that has its mailbox.</param>
internal sealed record CallingNode(InventoryResponse Inventory, long Via);

/// <summary>
/// At a leader site that holds writes: reads files from the nodes of the sites that are ahead, without connecting to them. A request waits
/// for the node's next call, and the node sends the reply in further calls (<see cref="NewerDataReporter"/>). Thread-safe.
/// </summary>
/// <remarks>
/// Replication, a relay or a load balancer can move the calls to another node at any time. So each call names the node with its mailbox.
/// </remarks>
internal sealed class CallingNodes(PeerRpcClient rpc, ServerOptions options, TimeProvider time) : IPeerRequestHandler
{
    /// <summary>How long a node's call waits for requests.</summary>
    public static readonly TimeSpan PollTime = TimeSpan.FromSeconds(2);

    // Each node's inventory stays in memory. A plan names the sites for which there was no room.
    private const int MaxTables = 50_000;

    private const int MaxReplyBytes = 16 << 20;

    private static readonly TimeSpan SilenceTimeout = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private readonly Dictionary<(ByteString Site, ulong Node), Mailbox> _mailboxes = [];
    private readonly Dictionary<ulong, PendingCall> _pending = [];

    public IEnumerable<PeerRoute> Routes =>
    [
        new(NodeRequest.RequestOneofCase.CallingNodes, _ => new NodeResponse { CallingNodes = new() { Inventories = { ListLocal() } } }),
        new(NodeRequest.RequestOneofCase.CallingNodeFiles, ReadForPeerAsync),
        new(NodeRequest.RequestOneofCase.CallingNodeReport, ReceiveForPeerAsync),
    ];

    public static string SiteNameOf(InventoryResponse inventory) =>
        SiteNodeRecord.GetDisplayName(CommandProtoMapper.Id(inventory.Node.Site), inventory.Node.SiteName);

    /// <summary>Returns the nodes that have recently called any node of this site.</summary>
    public async Task<CallingNode[]> ListAsync(CancellationToken cancellationToken)
    {
        var peers = await rpc.CallPeersAsync(new NodeRequest { CallingNodes = new() }, PeerTimeout, cancellationToken);
        IEnumerable<CallingNode> elsewhere =
            from peer in peers
            from inventory in peer.Response.CallingNodes?.Inventories ?? []
            select new CallingNode(inventory, peer.Node);
        return [.. ListLocal().Select(inventory => new CallingNode(inventory, options.RaftNodeId)), .. elsewhere];
    }

    /// <summary>Does what <c>Snapshot.Files</c> does at a node with an address.</summary>
    /// <exception cref="IOException">The node has failed, or no longer calls.</exception>
    public async Task<ReadOnlyMemory<byte>> ReadFilesAsync(CallingNode node, FilesRequest request, CancellationToken cancellationToken)
    {
        if (node.Via == options.RaftNodeId)
            return await ReadLocallyAsync(node.Inventory.Node, request, cancellationToken);
        NodeRequest forwarded = new() { CallingNodeFiles = new() { Node = node.Inventory.Node, Request = request } };
        NodeResponse response = await rpc.CallAsync(node.Via, forwarded, cancellationToken);
        return response.Refusal is { } refusal ? throw new IOException(refusal.Message) : response.CallingNodeFiles.Memory;
    }

    /// <summary>Passes an inventory or a reply to its mailbox. An inventory waits for requests, up to <see cref="PollTime"/>.</summary>
    /// <exception cref="ServerException">The node that waits for the reply cannot be reached.</exception>
    public async Task<NewerDataReceipt> ReceiveAsync(NewerDataReport report, CancellationToken cancellationToken)
    {
        long owner = (long)report.MailboxNodeId;
        if (owner == options.RaftNodeId)
            return await ReceiveLocallyAsync(report, cancellationToken);
        if (await TryForwardAsync(owner, report, cancellationToken) is { } receipt)
            return receipt;
        if (report.Reply is not null)
            throw ServerError.Unavailable($"node {owner} waits for this reply, but does not answer").ToException();
        // The mailbox opens with the next call. If this receipt is lost, none remains that the caller does not know.
        return new NewerDataReceipt { Holds = true, MailboxNodeId = (ulong)options.RaftNodeId };
    }

    private async Task<NewerDataReceipt?> TryForwardAsync(long owner, NewerDataReport report, CancellationToken cancellationToken)
    {
        if (!rpc.PeerIds.Contains(owner))
            return null;
        NodeRequest forwarded = new() { CallingNodeReport = report };
        return (await rpc.TryCallAsync(owner, forwarded, PollTime + PeerTimeout, cancellationToken))?.CallingNodeReceipt;
    }

    private async Task<NodeResponse> ReceiveForPeerAsync(NodeRequest request, CancellationToken cancellationToken) =>
        new() { CallingNodeReceipt = await ReceiveLocallyAsync(request.CallingNodeReport, cancellationToken) };

    private async Task<NewerDataReceipt> ReceiveLocallyAsync(NewerDataReport report, CancellationToken cancellationToken)
    {
        if (report.Reply is { } reply)
            AddReply(reply);
        if (report.Inventory is not { Node: not null } inventory)
            return new NewerDataReceipt();
        return new NewerDataReceipt
        {
            Holds = true,
            Calls = { await TakeCallsAsync(inventory, cancellationToken) },
            MaxPartBytes = (uint)(options.MaxRequestBytes / 2),
            MailboxNodeId = (ulong)options.RaftNodeId,
        };
    }

    private async Task<FilesCall[]> TakeCallsAsync(InventoryResponse inventory, CancellationToken cancellationToken)
    {
        ChangeWaiter next = new();
        Mailbox? mailbox = Open(inventory);
        if (mailbox is not null)
            next.Register(mailbox.Added);
        if (Take(mailbox) is { Length: > 0 } waiting)
            return waiting;
        await next.WaitAsync(PollTime, time, cancellationToken);
        return cancellationToken.IsCancellationRequested ? [] : Take(mailbox);
    }

    /// <summary>Ignores a part that is repeated, or that nobody waits for.</summary>
    private void AddReply(FilesCallReply reply)
    {
        BatchPart part = reply.Part ?? new BatchPart();
        lock (_gate)
        {
            if (!_pending.TryGetValue(reply.Id, out PendingCall? call) || part.Offset != call.Received.Count || call.Outcome is not null)
                return;
            call.Received.AddRange(part.Data.Span);
            if (part.TotalBytes > MaxReplyBytes)
                call.Outcome = "its reply is too large";
            else if (call.Received.Count >= part.TotalBytes)
                call.Outcome = UntrustedText.SanitizeLine(reply.Error);
            call.Changed.Raise();
        }
    }

    private InventoryResponse[] ListLocal()
    {
        lock (_gate)
            return [.. _mailboxes.Values.Where(IsCalling).Select(static mailbox => mailbox.Inventory)];
    }

    private bool IsCalling(Mailbox mailbox) => time.GetElapsedTime(mailbox.CalledAt) < SilenceTimeout;

    /// <returns>Null if the calling nodes have too many tables already.</returns>
    private Mailbox? Open(InventoryResponse inventory)
    {
        (ByteString, ulong) key = (inventory.Node.Site, inventory.Node.NodeId);
        lock (_gate)
        {
            if (!_mailboxes.TryGetValue(key, out Mailbox? mailbox))
            {
                RemoveSilent();
                if (_mailboxes.Values.Sum(static other => other.Inventory.Tables.Count + 1) >= MaxTables)
                    return null;
                _mailboxes[key] = mailbox = new Mailbox { Inventory = inventory };
            }

            (mailbox.Inventory, mailbox.CalledAt) = (inventory, time.GetTimestamp());
            return mailbox;
        }
    }

    private void RemoveSilent()
    {
        foreach (var silent in _mailboxes.Where(entry => !IsCalling(entry.Value)).ToArray())
            _mailboxes.Remove(silent.Key);
    }

    private FilesCall[] Take(Mailbox? mailbox)
    {
        lock (_gate)
        {
            FilesCall[] calls = [.. mailbox?.Calls ?? []];
            mailbox?.Calls.Clear();
            return calls;
        }
    }

    private async Task<NodeResponse> ReadForPeerAsync(NodeRequest request, CancellationToken cancellationToken)
    {
        try
        {
            byte[] reply = await ReadLocallyAsync(request.CallingNodeFiles.Node, request.CallingNodeFiles.Request, cancellationToken);
            return new NodeResponse { CallingNodeFiles = UnsafeByteOperations.UnsafeWrap(reply) };
        }
        catch (IOException e)
        {
            throw ServerError.Unavailable(e.Message).ToException();
        }
    }

    private async Task<byte[]> ReadLocallyAsync(SiteNode node, FilesRequest request, CancellationToken cancellationToken)
    {
        const string Silent = "its node no longer calls this site";
        FilesCall message = new() { Id = (ulong)Random.Shared.NextInt64(), Request = request };
        PendingCall call = new();
        Mailbox mailbox;
        lock (_gate)
        {
            mailbox = _mailboxes.GetValueOrDefault((node.Site, node.NodeId)) ?? throw new IOException(Silent);
            mailbox.Calls.Add(message);
            _pending[message.Id] = call;
        }

        mailbox.Added.Raise();
        try
        {
            while (true)
            {
                ChangeWaiter next = new();
                next.Register(call.Changed);
                lock (_gate)
                {
                    if (call.Outcome is { } error)
                        return error.Length == 0 ? [.. call.Received] : throw new IOException(error);
                    if (!IsCalling(mailbox))
                        throw new IOException(Silent);
                }

                await next.WaitAsync(PollTime, time, cancellationToken);
                cancellationToken.ThrowIfCancellationRequested();
            }
        }
        finally
        {
            lock (_gate)
            {
                mailbox.Calls.Remove(message);
                _pending.Remove(message.Id);
            }
        }
    }

    private sealed class Mailbox
    {
        public required InventoryResponse Inventory { get; set; }

        public long CalledAt { get; set; }

        /// <summary>The requests that the node has not taken yet.</summary>
        public List<FilesCall> Calls { get; } = [];

        public WakeAllSignal Added { get; } = new();
    }

    private sealed class PendingCall
    {
        public List<byte> Received { get; } = [];

        /// <summary>Null until the reply is complete. Then its error, or empty.</summary>
        public string? Outcome { get; set; }

        public WakeAllSignal Changed { get; } = new();
    }
}
