using System.Text;

namespace Regatta.Transport;

/// <summary>
/// Serves the requests that another node sends over one connection: passes them to the <c>IPeerHandler</c> and queues the replies. Only the
/// connection's read loop may call <c>Check</c> and <c>Add</c>.
/// </summary>
/// <param name="down">Cancelled when the connection is closed.</param>
internal sealed class RequestServer(
    long peer, PeerNetworkOptions options, IPeerHandler handler, Outbox outbox, IncomingCallCount served, ConnectionLog journal,
    CancellationToken down)
{
    private const int GroupsKept = 1024;
    private const int MaxMessageChars = 4096;

    private readonly Dictionary<long, IncomingGroup> _groups = [];

    /// <summary>
    /// The maximum total size of one Raft group's unanswered requests. It is twice what this node would send itself, because the peer can
    /// have a different limit while a configuration change is rolled out.
    /// </summary>
    private readonly long _limit = 2 * PeerNetworkOptions.CostOf(Math.Max(options.GroupBytesInFlight, options.MaxMessageBytes));

    /// <summary>Checks that an incoming request fits within its group's limit on unanswered requests.</summary>
    /// <param name="length">The number of bytes of the request received so far.</param>
    /// <exception cref="MalformedFrameException">The other side exceeds the limit.</exception>
    public void Check(long group, int length)
    {
        if (_groups.TryGetValue(group, out IncomingGroup? requests) && requests.Bytes + PeerNetworkOptions.CostOf(length) > _limit)
            throw new MalformedFrameException(
                $"it sent more than {_limit} bytes of requests of group {group} without waiting for the replies");
    }

    public void Add(IncomingRequest request)
    {
        if (!_groups.TryGetValue(request.Group, out IncomingGroup? group))
        {
            ForgetIdle();
            _groups.Add(request.Group, group = NewGroup());
        }

        served.Enter();
        group.Add(request);
    }

    /// <summary>Passes a one-way message to the handler.</summary>
    public void Receive(PeerMethod method, ReadOnlyMemory<byte> message) => handler.Receive(peer, method, message);

    private IncomingGroup NewGroup()
    {
        IncomingGroup? group = null;
        return group = new IncomingGroup(request => _ = ServeAsync(group!, request));
    }

    /// <summary>
    /// Handles one request and queues its reply. The task is not awaited; shutdown waits for it through <see cref="IncomingCallCount"/>.
    /// </summary>
    private async Task ServeAsync(IncomingGroup group, IncomingRequest request)
    {
        (FrameKind kind, ReadOnlyMemory<byte> reply) = (FrameKind.Failure, default);
        try
        {
            down.ThrowIfCancellationRequested();
            reply = await handler.HandleAsync(peer, request.Group, request.Method, request.Body, down).ConfigureAwait(false);
            if (reply.Length > options.MaxMessageBytes)
                throw new InvalidOperationException(
                    $"The reply has {reply.Length} bytes, more than the {options.MaxMessageBytes} that may be sent");
            kind = FrameKind.Reply;
        }
        catch (Exception e)
        {
            if (!down.IsCancellationRequested)
                journal.HandlerFailed(peer, request.Group, request.Method, e);
            reply = Encoding.UTF8.GetBytes(e.Message.Length <= MaxMessageChars ? e.Message : e.Message[..MaxMessageChars]);
        }

        // Free the request's flow-control bytes before replying, because the peer can send more as soon as it has the reply.
        group.Leave(request);
        outbox.Reply(kind, request.Group, request.Id, request.Method, reply);
        served.Leave();
    }

    private void ForgetIdle()
    {
        if (_groups.Count < GroupsKept)
            return;
        foreach (long group in _groups.Where(static group => group.Value.Bytes == 0).Select(static group => group.Key).ToArray())
            _groups.Remove(group);
    }
}
