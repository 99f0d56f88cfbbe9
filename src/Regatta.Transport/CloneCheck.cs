using System.Net;

namespace Regatta.Transport;

/// <summary>Keeps a second machine that runs as the same node from replacing one connection. Thread-safe.</summary>
/// <remarks>
/// A node closes its connection before it dials again. So if the connection still answers a ping, another process has dialled. After a
/// restart the connection is closed, has long been silent, or is reset by the ping. See docs/design/decisions/0081.
/// </remarks>
/// <param name="remote">The address at the other end of the connection.</param>
/// <param name="closed">Completes when the connection is closed.</param>
internal sealed class CloneCheck(long nodeId, EndPoint? remote, Outbox outbox, Task closed, TimeProvider time)
{
    private static readonly TimeSpan PongTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan FindingTtl = TimeSpan.FromSeconds(10);

    // A node's own abandoned handshakes can arrive late, in a burst. Only a clone keeps dialling.
    private static readonly TimeSpan MinOverlap = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private TaskCompletionSource? _pong;
    private volatile Refusals? _refusals;

    /// <summary>Names both machines while the second one keeps dialling. Otherwise null.</summary>
    public string? Finding => Recent is { } recent && time.GetElapsedTime(recent.First, recent.Last) >= MinOverlap
        ? $"two machines run as node {nodeId}, at {HostOf(remote)} (connected) and {HostOf(recent.Dialler)} (waiting)"
        : null;

    private Refusals? Recent => _refusals is { } known && time.GetElapsedTime(known.Last) < FindingTtl ? known : null;

    public void OnPong()
    {
        lock (_gate)
        {
            _pong?.SetResult();
            _pong = null;
        }
    }

    /// <summary>Returns why a new connection from the same node must not replace this one, or null if it may.</summary>
    public async Task<string?> ObjectionAsync(EndPoint? dialler, CancellationToken cancellationToken)
    {
        Task pong;
        lock (_gate)
            pong = (_pong ??= new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        outbox.KeepAlive(FrameKind.Ping);
        Task answer = Task.WhenAny(pong, closed).WaitAsync(PongTimeout, time, cancellationToken);
        await answer.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        cancellationToken.ThrowIfCancellationRequested();
        // Once there is a sign of a clone, one slow answer does not give it the connection.
        if (closed.IsCompleted || (!pong.IsCompleted && Recent is null))
            return null;
        long now = time.GetTimestamp();
        if (pong.IsCompleted)
            _refusals = new Refusals(Recent?.First ?? now, now, dialler);
        return $"Node {nodeId} is already connected from {HostOf(remote)}. If two machines run as that node, stop the copy.";
    }

    private static string HostOf(EndPoint? endPoint) => endPoint is IPEndPoint { Address: var address }
        ? (address.IsIPv4MappedToIPv6 ? address.MapToIPv4() : address).ToString()
        : "an unknown address";

    /// <summary>The timestamps of the first and the last refusal in a series, and who was refused last.</summary>
    private sealed record Refusals(long First, long Last, EndPoint? Dialler);
}
