using System.Collections.Immutable;
using Regatta.Tables;
using Regatta.Tables.Site;

namespace Regatta.Testing.Simulation.Groups;

// The other nodes of the site. They never change: that is Raft's work.
internal sealed partial class SimulatedHost : ISitePeerRpc, ISiteMembership
{
    private static readonly Task<string?> Fixed = Task.FromResult<string?>("a simulated site keeps its first nodes");

    // How long a connection to a silent node lasts.
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(5);

    private Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>>? _answer;

    public ImmutableArray<long> Nodes { get; } = [.. cluster.Disks.Keys];

    public ImmutableArray<string> UnreachableNodeDescriptions =>
        [.. Nodes.Where(node => !Reaches(node)).Select(node => $"node {node} at {GetAddress(node)} does not answer")];

    public Func<long?> GetLastGroupId { get; set; } = static () => null;

    public bool IsRemoved => false;

    public Task Decommissioned => FatalFailure;

    ImmutableArray<MemberNode> ISiteMembership.Nodes =>
        [.. Nodes.Select(node => new MemberNode(node, GetAddress(node), MemberState.Member, _groups.Count, _groups.Count, Reaches(node)))];

    public Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken) => Fixed;

    public Task<string?> RemoveAsync(int id, CancellationToken cancellationToken) => Fixed;

    public Task<string?> CheckChangeAsync(int id, string address, CancellationToken cancellationToken) => Fixed;

    public string GetAddress(long nodeId) => options.Site?.Members.GetValueOrDefault(nodeId) ?? "";

    public void SetHandler(Func<ReadOnlyMemory<byte>, CancellationToken, Task<ReadOnlyMemory<byte>>> handler) => _answer = handler;

    public Task<ReadOnlyMemory<byte>> CallAsync(long nodeId, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        if (nodeId == NodeId || cluster.Hosts.GetValueOrDefault(nodeId) is not { _answer: { } answer } peer)
            return Task.FromException<ReadOnlyMemory<byte>>(new IOException($"Node {nodeId} is not reachable, or is starting."));
        TaskCompletionSource<ReadOnlyMemory<byte>> reply = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Send(peer, () => _ = AnswerAsync());
        return reply.Task.WaitAsync(cancellationToken);

        async Task AnswerAsync()
        {
            try
            {
                ReadOnlyMemory<byte> bytes = await answer(request, peer._stopped.Token);
                Send(this, () => reply.SetResult(bytes));
            }
            catch (Exception e)
            {
                Send(this, () => Fail(e.Message));
            }
        }

        void Send(SimulatedHost to, Action arrive)
        {
            if (Reaches(peer))
                to.Machine.After(Scheduler.Milliseconds(0.1, 1), arrive);
            else
                machine.After(peer._stopped.IsCancellationRequested ? TimeSpan.Zero : PeerTimeout, () => Fail("the connection broke"));
        }

        void Fail(string cause) => reply.SetException(new IOException($"Node {nodeId} did not answer: {cause}"));
    }

    public bool Reaches(SimulatedHost peer) => IsConnected && peer.IsConnected && !cluster.IsCut(NodeId, peer.NodeId);

    private bool Reaches(long node) => node == NodeId || (cluster.Hosts.GetValueOrDefault(node) is { } peer && Reaches(peer));
}
