using System.Text;

namespace Regatta.Transport;

/// <summary>
/// Serves the requests that another node sends over one connection: passes them to the <c>IPeerHandler</c> and queues the replies. Only the
/// connection's read loop may call <c>CheckPendingBytesLimit</c> and <c>Add</c>.
/// </summary>
internal sealed class RequestServer(
    long peerId, PeerNetworkOptions options, IPeerHandler handler, Outbox outbox, ActiveCallTracker incomingCalls, ConnectionLog log,
    CancellationToken closing)
{
    private const int MaxIdleGroups = 1024;
    private const int MaxErrorChars = 4096;

    private readonly Dictionary<long, GroupRequestQueue> _queuesByGroup = [];

    /// <summary>
    /// Twice what this node would send itself, because the peer can have a different limit during a configuration change.
    /// </summary>
    private readonly long _maxPendingBytesPerGroup =
        2 * PeerNetworkOptions.GetFlowControlBytes(Math.Max(options.MaxGroupBytesInFlight, options.MaxMessageBytes));

    /// <param name="length">The number of bytes of the request received so far.</param>
    /// <exception cref="MalformedFrameException">The other side exceeds the limit.</exception>
    public void CheckPendingBytesLimit(long group, int length)
    {
        if (_queuesByGroup.TryGetValue(group, out GroupRequestQueue? requests)
            && requests.PendingBytes + PeerNetworkOptions.GetFlowControlBytes(length) > _maxPendingBytesPerGroup)
            throw new MalformedFrameException(
                $"it sent more than {_maxPendingBytesPerGroup} bytes of requests of group {group} without waiting for the replies");
    }

    public void Add(IncomingRequest request)
    {
        if (!_queuesByGroup.TryGetValue(request.Group, out GroupRequestQueue? group))
        {
            RemoveIdleGroups();
            _queuesByGroup.Add(request.Group, group = NewGroupQueue());
        }

        incomingCalls.Enter();
        group.Add(request);
    }

    public void Receive(PeerMethod method, ReadOnlyMemory<byte> message) => handler.Receive(peerId, method, message);

    private GroupRequestQueue NewGroupQueue()
    {
        GroupRequestQueue? group = null;
        return group = new GroupRequestQueue(request => _ = ServeAsync(group!, request));
    }

    /// <summary>The task is not awaited; shutdown waits for it through <see cref="ActiveCallTracker"/>.</summary>
    private async Task ServeAsync(GroupRequestQueue group, IncomingRequest request)
    {
        (FrameKind kind, ReadOnlyMemory<byte> reply) = (FrameKind.Failure, default);
        try
        {
            closing.ThrowIfCancellationRequested();
            reply = await handler.HandleAsync(peerId, request.Group, request.Method, request.Body, closing).ConfigureAwait(false);
            if (reply.Length > options.MaxMessageBytes)
                throw new InvalidOperationException(
                    $"The reply has {reply.Length} bytes, more than the {options.MaxMessageBytes} that may be sent");
            kind = FrameKind.Reply;
        }
        catch (Exception e)
        {
            if (!closing.IsCancellationRequested)
                log.RecordHandlerFailure(peerId, request.Group, request.Method, e);
            reply = Encoding.UTF8.GetBytes(e.Message.Length <= MaxErrorChars ? e.Message : e.Message[..MaxErrorChars]);
        }

        // Free the request's flow-control bytes before replying, because the peer can send more as soon as it has the reply.
        group.Release(request);
        outbox.Reply(kind, request.Group, request.Id, request.Method, reply);
        incomingCalls.Leave();
    }

    private void RemoveIdleGroups()
    {
        if (_queuesByGroup.Count < MaxIdleGroups)
            return;
        foreach (long group in _queuesByGroup.Where(static group => group.Value.PendingBytes == 0).Select(static group => group.Key)
            .ToArray())
            _queuesByGroup.Remove(group);
    }
}
