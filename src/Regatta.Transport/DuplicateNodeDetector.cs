using System.Net;

namespace Regatta.Transport;

/// <summary>Keeps a second machine that runs as the same node from replacing one connection. Thread-safe.</summary>
/// <remarks>
/// A node closes its connection before it dials again. So if the connection still answers a ping, another process has dialled. After a
/// restart the connection is closed, has long been silent, or is reset by the ping. See docs/design/consensus.md#connections-between-nodes.
/// </remarks>
/// <param name="remote">The address at the other end of the connection.</param>
/// <param name="closed">Completes when the connection is closed.</param>
internal sealed class DuplicateNodeDetector(long nodeId, EndPoint? remote, Outbox outbox, Task closed, TimeProvider time)
{
    private static readonly TimeSpan PongTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan WarningTtl = TimeSpan.FromSeconds(10);

    // A node's own abandoned handshakes can arrive late, in a burst. Only a clone keeps dialling.
    private static readonly TimeSpan MinRefusalSpanToWarn = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private TaskCompletionSource? _pendingPong;
    private volatile RefusedDials? _refusals;

    /// <summary>Names both machines while the second one keeps dialling. Otherwise null.</summary>
    public string? Warning => RecentRefusals is { } recent && time.GetElapsedTime(recent.FirstAt, recent.LastAt) >= MinRefusalSpanToWarn
        ? $"two machines run as node {nodeId}, at {FormatHost(remote)} (connected) and {FormatHost(recent.DialerEndPoint)} (waiting)"
        : null;

    private RefusedDials? RecentRefusals =>
        _refusals is { } refusals && time.GetElapsedTime(refusals.LastAt) < WarningTtl ? refusals : null;

    public void OnPong()
    {
        lock (_gate)
        {
            _pendingPong?.SetResult();
            _pendingPong = null;
        }
    }

    /// <summary>Returns why a new connection from the same node must not replace this one, or null if it may.</summary>
    public async Task<string?> GetRefusalReasonAsync(EndPoint? dialler, CancellationToken cancellationToken)
    {
        Task pong;
        lock (_gate)
            pong = (_pendingPong ??= new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        outbox.SendKeepAlive(FrameKind.Ping);
        Task pongOrClose = Task.WhenAny(pong, closed).WaitAsync(PongTimeout, time, cancellationToken);
        await pongOrClose.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        cancellationToken.ThrowIfCancellationRequested();
        // Once there is a sign of a clone, one slow answer does not give it the connection.
        if (closed.IsCompleted || (!pong.IsCompleted && RecentRefusals is null))
            return null;
        long now = time.GetTimestamp();
        if (pong.IsCompleted)
            _refusals = new RefusedDials(RecentRefusals?.FirstAt ?? now, now, dialler);
        return $"Node {nodeId} is already connected from {FormatHost(remote)}. If two machines run as that node, stop the copy.";
    }

    private static string FormatHost(EndPoint? endPoint)
    {
        if (endPoint is IPEndPoint { Address: var address })
            return (address.IsIPv4MappedToIPv6 ? address.MapToIPv4() : address).ToString();
        return "an unknown address";
    }

    private sealed record RefusedDials(long FirstAt, long LastAt, EndPoint? DialerEndPoint);
}
