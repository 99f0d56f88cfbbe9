using Regatta.Core;

namespace Regatta.Tables.Proposals;

/// <summary>
/// The writes of one table that wait for a log entry. Clients take turns, one write each, so that one's flood does not starve the others
/// (G14). A client's small and large writes take separate turns. Not thread-safe: guarded by the lock of its <see cref="ProposalBatcher"/>.
/// </summary>
/// <remarks>
/// Writes that wait together are concurrent, so clients cannot rely on their order. The server's own commands can, so they neither overtake
/// nor are overtaken. Only a checkpoint of leases goes before everything, because renewals wait for it.
/// </remarks>
internal sealed class ProposalQueue
{
    private const int MaxSmallWriteBytes = 8 << 10;

    private readonly LinkedList<Proposal> _checkpoints = [];

    // The server's oldest command, and all that came after it.
    private readonly LinkedList<Proposal> _inOrder = [];

    private readonly Dictionary<FlowKey, Flow> _flows = [];

    // The flows that have ready writes, next one first. Those of small writes are in both lists.
    private readonly LinkedList<Flow> _turns = [];
    private readonly LinkedList<Flow> _smallTurns = [];

    public int Count { get; private set; }

    public long Bytes { get; private set; }

    /// <summary>A table proposes one checkpoint at a time, so they cannot starve other writes.</summary>
    public static bool IsCheckpoint(Proposal proposal) => proposal.Command is CheckpointLeasesCommand;

    /// <summary>Whether this is a client's write, and the writes that wait for the same turns are below both limits.</summary>
    public bool HasShortFlow(Proposal proposal, int maxCount, long maxBytes)
    {
        if (GetKey(proposal) is not { } key)
            return false;
        return !_flows.TryGetValue(key, out Flow? flow) || (flow.Count < maxCount && flow.Bytes < maxBytes);
    }

    public void Enqueue(Proposal proposal)
    {
        Count++;
        Bytes += proposal.EncodedBytes;
        if (GetKey(proposal) is { } key)
        {
            if (!_flows.TryGetValue(key, out Flow? flow))
                _flows[key] = flow = new Flow(key);
            flow.Count++;
            flow.Bytes += proposal.EncodedBytes;
            proposal.Flow = flow;
        }

        (IsCheckpoint(proposal) ? _checkpoints : _inOrder).AddLast(proposal.QueueNode);
        MakeWritesReady();
    }

    /// <summary>Returns the proposal whose turn it is, or null if there is none.</summary>
    public Proposal? PeekNext() => _checkpoints.First?.Value ?? _turns.First?.Value.Ready.First!.Value ?? _inOrder.First?.Value;

    /// <summary>Returns the next small write if large ones wait beside it, and it may go first. Otherwise returns null.</summary>
    public Proposal? PeekOvertaking() => _turns.Count > _smallTurns.Count ? _smallTurns.First?.Value.Ready.First!.Value : null;

    /// <summary>Removes the proposal that was just peeked, which ends the turn of its flow.</summary>
    public void Dequeue(Proposal proposal)
    {
        Flow? flow = proposal.Flow;
        Remove(proposal);
        if (flow?.Turn.List is null)
            return;
        LeaveTurns(flow);
        JoinTurns(flow);
    }

    /// <summary>Does nothing if the proposal is not in the queue.</summary>
    public void Remove(Proposal proposal)
    {
        if (proposal.QueueNode.List is not { } list)
            return;
        list.Remove(proposal.QueueNode);
        Count--;
        Bytes -= proposal.EncodedBytes;
        if (proposal.Flow is not { } flow)
        {
            MakeWritesReady();
            return;
        }

        proposal.Flow = null;
        flow.Count--;
        flow.Bytes -= proposal.EncodedBytes;
        if (flow.Ready.Count == 0)
            LeaveTurns(flow);
        if (flow.Count == 0)
            _flows.Remove(flow.Key);
    }

    /// <summary>Empties the queue, and returns its proposals.</summary>
    public List<Proposal> TakeAll()
    {
        List<Proposal> proposals = [];
        while (PeekNext() is { } proposal)
        {
            Remove(proposal);
            proposals.Add(proposal);
        }

        return proposals;
    }

    /// <returns>Null for a command of the server, such as the expiry of a lease.</returns>
    private static FlowKey? GetKey(Proposal proposal)
    {
        bool isClientCommand = proposal.Command
            is PutCommand or DeleteRangeCommand or TxnCommand or GrantLeaseCommand or RevokeLeaseCommand { RequiredTerm: 0 };
        if (!isClientCommand || proposal.Command.Origin is not { } origin)
            return null;
        return new FlowKey(origin.Sender ?? origin.Author, IsSmall: proposal.EncodedBytes <= MaxSmallWriteBytes);
    }

    private static void LeaveTurns(Flow flow)
    {
        flow.Turn.List?.Remove(flow.Turn);
        flow.SmallTurn.List?.Remove(flow.SmallTurn);
    }

    private void JoinTurns(Flow flow)
    {
        _turns.AddLast(flow.Turn);
        if (flow.Key.IsSmall)
            _smallTurns.AddLast(flow.SmallTurn);
    }

    /// <summary>Moves the clients' writes that follow no command of the server to their flows.</summary>
    private void MakeWritesReady()
    {
        while (_inOrder.First is { Value.Flow: { } flow } write)
        {
            _inOrder.Remove(write);
            flow.Ready.AddLast(write);
            if (flow.Ready.Count == 1)
                JoinTurns(flow);
        }
    }

    internal readonly record struct FlowKey(string Client, bool IsSmall);

    /// <summary>The waiting writes of one client that are all small or all large.</summary>
    internal sealed class Flow(FlowKey key)
    {
        public FlowKey Key => key;

        /// <summary>The writes that follow no command of the server, oldest first.</summary>
        public LinkedList<Proposal> Ready { get; } = [];

        /// <summary>Includes the writes that are not ready.</summary>
        public int Count { get; set; }

        /// <inheritdoc cref="Count"/>
        public long Bytes { get; set; }

        public LinkedListNode<Flow> Turn => field ??= new(this);

        public LinkedListNode<Flow> SmallTurn => field ??= new(this);
    }
}
