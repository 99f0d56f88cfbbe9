using System.Buffers.Binary;
using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Raft.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.Snapshots;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// A node's networking within its site: owns the connections to the other nodes, runs the site's bootstrap, and dispatches incoming RPCs to
/// the Raft groups, recovery and the snapshot source.
/// </summary>
internal sealed class SiteNetwork : IPeerHandler, ISitePeerRpc, IAsyncDisposable
{
    private readonly NodeDirectory _directory;
    private readonly IReadOnlyDictionary<long, string> _configuredAddresses;
    private readonly StartupStatus _progress;
    private readonly ILoggerFactory _loggers;
    private readonly TimeProvider _time;
    private readonly PeerNetwork _peers;
    private readonly SiteBootstrap _bootstrap;
    private readonly PeerDiskMemory _peerDisks;
    private volatile RollbackCheck? _rollbackCheck;
    private volatile IGroupRequestTarget? _requestTarget;
    private RaftLogStore? _log;
    private SnapshotSource? _snapshotSource;
    private GroupRecovery? _recovery;
    private Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>>? _nodeRequestHandler;

    public SiteNetwork(NodeDirectory directory, SiteOptions options, ConsensusEngine engine, StartupStatus progress, ILoggerFactory loggers,
        TimeProvider time)
    {
        _directory = directory;
        _configuredAddresses = options.Members;
        _progress = progress;
        _loggers = loggers;
        _time = time;
        if (directory.Identity is { State: NodeState.New } && options.GetHistoryId is null)
            directory.SetNodes(options.Members.ToImmutableSortedDictionary());
        if (directory.Identity.Nodes.IsEmpty)
            directory.SetInitialNodeIds([.. options.Members.Keys.Order()]);
        NodeIdentity identity = directory.Identity;
        ImmutableSortedDictionary<long, string> nodes = GetStartupAddresses(identity, options);
        _peers = new PeerNetwork(
            new PeerNetworkOptions
            {
                NodeId = identity.NodeId,
                Members = nodes,
                ConfiguredAddresses = options.Members,
                ListenAddress = options.ListenAddress,
                SiteName = options.Name,
                RaftEngineName = engine.Name,
                Certificates = options.Certificates,
                GetKey = () => SiteKey.Derive(directory.Identity.HistoryId, directory.Identity.AllFounders),
            },
            this,
            loggers,
            time);
        Members = new SiteMembers(identity.NodeId, nodes.Keys, id => _peers[id])
        {
            InitialMembership = new Membership(NodeSet.Of(identity.InitialNodeIds.Select(static id => (int)id))),
            MayAskForVote = id => id == identity.NodeId || _rollbackCheck?.HasPassed(id) == true,
        };
        _bootstrap = new SiteBootstrap(directory, Members, options, progress, time, loggers.CreateLogger<SiteBootstrap>());
        PeerPositions = new PositionFile(directory.PeerPositionsPath);
        _peerDisks = new PeerDiskMemory(PeerPositions);
    }

    public SiteMembers Members { get; }

    /// <summary>The file of the <see cref="PeerDiskMemory"/>. The caller syncs it.</summary>
    public PositionFile PeerPositions { get; }

    /// <summary>Null until <see cref="StartAsync"/> has been called.</summary>
    public RollbackCheck? RollbackCheck => _rollbackCheck;

    /// <summary>
    /// Returns the node addresses to use at startup: those stored in the data directory, plus the configured ones. Including the configured
    /// ones lets an operator reconnect a node whose peers were all replaced while it was down.
    /// </summary>
    public static ImmutableSortedDictionary<long, string> GetStartupAddresses(NodeIdentity identity, SiteOptions options) =>
        options.Members.ToImmutableSortedDictionary().SetItems(identity.Nodes);

    public ImmutableArray<long> Nodes => Members.Ids;

    public ImmutableArray<string> UnreachableNodeDescriptions => _peers.UnreachableNodeDescriptions;

    public ImmutableArray<string> ClonedNodeWarnings => _peers.ClonedNodeWarnings;

    /// <summary>HOST:PORT of every node, this one included.</summary>
    public IReadOnlyDictionary<long, string> Addresses => _peers.Members;

    /// <summary>Available once <see cref="StartAsync"/> has been called.</summary>
    public GroupRecovery Recovery => _recovery ?? throw new InvalidOperationException("The network has not started.");

    /// <summary>
    /// Connects to the other nodes, waits until this node has joined or created a site, and asks them whether its disk has gone back.
    /// </summary>
    /// <param name="source">Serves this node's snapshots. The caller keeps ownership of it.</param>
    public async Task StartAsync(
        IGroupRequestTarget groups, SnapshotSource source, RaftLogStore log, GroupOptions groupOptions, CancellationToken cancellationToken)
    {
        DiskPosition disk = await DiskPosition.OpenAsync(log, _directory.Identity.StoreId, _directory.IsCopy).ConfigureAwait(false);
        RollbackCheck check = _rollbackCheck = new RollbackCheck(disk, Members, _time, _loggers.CreateLogger<RollbackCheck>());
        _peers.ConnectionChanged += _ => check.OnConnectionChanged();
        _log = log;
        _recovery = new GroupRecovery(
            _directory, log, Members, groupOptions, _progress, (lists, token) => ConnectToListedNodesAsync(lists, dropRemoved: true, token),
            _time, _loggers);
        _snapshotSource = source;
        _requestTarget = groups;
        _progress.IncludeUnreachablePeers(this);
        if (!Members.IsSingleNode)
            await ListenAsync(cancellationToken).ConfigureAwait(false);
        await _bootstrap.RunAsync(cancellationToken).ConfigureAwait(false);
        await check.AskRunningPeersAsync(cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Does nothing if already listening.</summary>
    /// <exception cref="IOException">The node cannot listen on its address.</exception>
    public Task ListenAsync(CancellationToken cancellationToken) => _peers.StartAsync(cancellationToken);

    /// <summary>Stores the site's new set of nodes, and updates the connections to match. Calls must not overlap.</summary>
    /// <exception cref="IOException">The node cannot listen on its address.</exception>
    public async Task SetNodesAsync(ImmutableSortedDictionary<long, string> addresses, CancellationToken cancellationToken)
    {
        _directory.SetNodes(addresses);
        await _peers.SetMembersAsync(addresses).ConfigureAwait(false);
        Members.Set(addresses.Keys);
        if (!Members.IsSingleNode)
            await ListenAsync(cancellationToken).ConfigureAwait(false);
    }

    /// <summary>
    /// Announces this node's configured address to the site, but only if the operator has changed it. Announcing it every time could
    /// overwrite a newer address set with <c>regatta node add --replace</c>.
    /// </summary>
    /// <param name="announce">Writes the address to the site's node list. Returns false if it must be retried.</param>
    public async Task<bool> AnnounceAddressAsync(Func<string, Task<bool>> announce)
    {
        NodeIdentity identity = _directory.Identity;
        if (Members.IsSingleNode || !_configuredAddresses.TryGetValue(identity.NodeId, out string? address)
            || address == identity.ConfiguredAddress)
            return true;
        // If the configuration lists only this node, do not announce its address: it might be just a local listen address.
        if (identity.ConfiguredAddress.Length > 0 && _configuredAddresses.Count > 1 && !await announce(address).ConfigureAwait(false))
            return false;
        _directory.SetConfiguredAddress(address);
        return true;
    }

    /// <summary>Connects to any nodes in the given lists that this node does not know yet. Calls must not overlap.</summary>
    /// <param name="dropRemoved">
    /// Whether to also disconnect from removed nodes. Pass true only if no group on this node still needs them.
    /// </param>
    public async Task ConnectToListedNodesAsync(NodeList[] lists, bool dropRemoved, CancellationToken cancellationToken)
    {
        ImmutableSortedDictionary<long, string> current = _peers.Members.ToImmutableSortedDictionary();
        bool IsRemoved(long id) =>
            (dropRemoved ? id != _directory.Identity.NodeId : !current.ContainsKey(id))
            && lists.Any(list => list.RemovedIds.Contains((int)id));
        ImmutableSortedDictionary<long, string> next = lists.SelectMany(static list => list.Nodes)
            .Select(static node => KeyValuePair.Create((long)node.Id, node.Address)).Concat(current)
            .DistinctBy(static node => node.Key).Where(node => !IsRemoved(node.Key)).ToImmutableSortedDictionary();
        if (!next.Keys.SequenceEqual(current.Keys))
            await SetNodesAsync(next, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>Null if the node does not answer or has not joined this site yet.</summary>
    public async Task<Guid?> QueryStoreIdAsync(long nodeId, CancellationToken cancellationToken)
    {
        if (Members.GetPeer(nodeId) is not { } peer)
            return null;
        if (await _bootstrap.QueryPeerAsync(peer, cancellationToken).ConfigureAwait(false) is not { } info)
            return null;
        return info.HistoryId == _directory.Identity.HistoryId ? info.StoreId : null;
    }

    /// <summary>Use a separate instance for this check, and do not call <see cref="StartAsync"/> on it.</summary>
    public async Task<bool> EnoughPeersHaveDataAsync(CancellationToken cancellationToken)
    {
        _progress.IncludeUnreachablePeers(this);
        await _peers.StartAsync(cancellationToken).ConfigureAwait(false);
        return await _bootstrap.PeersHaveAllDataAsync(cancellationToken).ConfigureAwait(false);
    }

    public Task<ReadOnlyMemory<byte>> CallAsync(long nodeId, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        if (Members.Ids.Contains(nodeId) && Members.GetPeer(nodeId) is { } peer)
            return peer.CallAsync(0, PeerMethod.Node, request, cancellationToken);
        return Task.FromException<ReadOnlyMemory<byte>>(new IOException($"Node {nodeId} is not a peer in this site."));
    }

    public string GetAddress(long nodeId) => _peers.Members.GetValueOrDefault(nodeId) ?? "";

    public void SetHandler(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> handler) =>
        Volatile.Write(ref _nodeRequestHandler, handler);

    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        // Answer at once, because both nodes ask before they handle anything else.
        if (method == PeerMethod.Site && group == 0 && !request.IsEmpty)
            return _peerDisks.Handle(fromNode, request);
        if (_rollbackCheck is { } check && !check.HasPassed(fromNode))
            await check.WaitUntilPassedAsync(fromNode, cancellationToken).ConfigureAwait(false);
        switch (method)
        {
            case PeerMethod.Site when group == 0:
                return _bootstrap.EncodeSiteInfo();
            case PeerMethod.Site when MembersRequest.IsMembersRequest(request):
                return GetRequestTarget().HandleMembersRequest(group, request);
            case PeerMethod.Site:
                return GroupRecovery.EncodeTermReply(FindTerm(group));
            case PeerMethod.ChangeNodes:
                return await GetRequestTarget().ChangeNodesAsync(request, cancellationToken).ConfigureAwait(false);
            case PeerMethod.Removed:
                GetRequestTarget().OnLocalNodeRemoved(fromNode);
                return default;
            case PeerMethod.Found:
                return _bootstrap.OnSiteCreated(request);
            case PeerMethod.Commits or PeerMethod.Heartbeats:
                return await GetRequestTarget().Consensus.HandleAsync(fromNode, method, request, cancellationToken).ConfigureAwait(false);
            case PeerMethod.Disk:
                return GetRequestTarget().Disks.HandlePeerReport(fromNode, request);
            case PeerMethod.Node:
                if (Volatile.Read(ref _nodeRequestHandler) is not { } handler)
                    throw new IOException("the node is starting");
                return await handler(request, cancellationToken).ConfigureAwait(false);
            case PeerMethod.SnapshotOpen or PeerMethod.SnapshotRead or PeerMethod.SnapshotClose when _snapshotSource is { } source:
                _requestTarget?.Find(group)?.RecordSnapshotRequest();
                return await source.HandleAsync(fromNode, group, method, request, cancellationToken).ConfigureAwait(false);
            case PeerMethod.Stage:
                UInt128 snapshotHash = BinaryPrimitives.ReadUInt128LittleEndian(request.Span);
                bool isStaged = _requestTarget?.EnsureSnapshotStaging(fromNode, group, snapshotHash) ?? false;
                return new byte[] { isStaged ? (byte)1 : (byte)0 };
            default:
                if (_requestTarget?.Find(group) is { } tableGroup)
                    return await tableGroup.RpcHandler.HandleAsync(fromNode, method, request, cancellationToken).ConfigureAwait(false);
                return ReplyNotRunning(group, method);
        }
    }

    public void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message)
    {
        if (method != PeerMethod.Frame)
            throw new MalformedFrameException($"it sent {method} without expecting a reply");
        // Frames that arrive while this node is starting are dropped. The sender learns of the loss later and resends.
        if (_rollbackCheck?.HasPassed(fromNode) == true)
            _requestTarget?.Consensus.Receive(fromNode, method, message);
    }

    public async ValueTask DisposeAsync()
    {
        await _peers.DisposeAsync().ConfigureAwait(false);
        if (_rollbackCheck is { } check)
            await check.DisposeAsync().ConfigureAwait(false);
        PeerPositions.Dispose();
    }

    /// <summary>Null if the node's disk was lost, is a copy or has no usable log.</summary>
    private long? FindTerm(long group)
    {
        if (_requestTarget?.Find(group) is { } tableGroup)
            return tableGroup.Term;
        if (_directory.Identity.State == NodeState.Member && _directory.IsOriginal && _log is { } log)
            return log.ReadHardState(group)?.Term ?? 0;
        return null;
    }

    private static ReadOnlyMemory<byte> ReplyNotRunning(long group, PeerMethod method)
    {
        if (method is PeerMethod.Propose or PeerMethod.ReadIndex)
        {
            return PeerMessageCodec.EncodeOutcome(
                GroupFailure.NoLeader, "The table's group does not run on the expected leader; nothing was written.", []);
        }

        throw new IOException($"group {group} does not run on this node");
    }

    private IGroupRequestTarget GetRequestTarget() => _requestTarget ?? throw new IOException("the node is starting");
}

/// <summary>Thread-safe.</summary>
internal interface IGroupRequestTarget
{
    TableGroup? Find(long groupId);

    /// <exception cref="IOException">The group is not running on this node, or has not committed the requested index.</exception>
    ReadOnlyMemory<byte> HandleMembersRequest(long groupId, ReadOnlyMemory<byte> request);

    void OnLocalNodeRemoved(long fromNode);

    /// <inheritdoc cref="SiteMembership.HandleAsync"/>
    Task<ReadOnlyMemory<byte>> ChangeNodesAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    SiteDiskTracker Disks { get; }

    INodeConsensus Consensus { get; }

    /// <summary>Starts a background download of a snapshot that another node holds ready for installation.</summary>
    /// <returns>True if this node already has the snapshot, so that no download is needed.</returns>
    bool EnsureSnapshotStaging(long fromNode, long groupId, UInt128 snapshotHash);
}
