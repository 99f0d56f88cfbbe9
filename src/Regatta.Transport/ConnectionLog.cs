using Microsoft.Extensions.Logging;

namespace Regatta.Transport;

/// <summary>Logs when connections to other nodes open, close or fail. Thread-safe.</summary>
/// <remarks>
/// Dialling is retried forever, so a failure is logged only when its reason changes. Failures are also limited to <c>LinesPerMinute</c>, so
/// that unknown clients cannot flood the log.
/// </remarks>
internal sealed partial class ConnectionLog(ILogger logger, TimeProvider time)
{
    /// <summary>The rate limit for failure log lines. Each member has its own limit, and all unknown clients share one.</summary>
    internal const int LinesPerMinute = 10;

    /// <summary>The placeholder node id that all unknown clients share, so that they cannot grow the dictionary without bound.</summary>
    private const long Strangers = long.MinValue;

    private readonly Lock _gate = new();
    private readonly Dictionary<(long NodeId, bool IsDialled), LoggedReason> _logged = [];

    public void Up(long nodeId, string address)
    {
        lock (_gate)
        {
            Forget((nodeId, true));
            Forget((nodeId, false));
        }

        LogUp(nodeId, address);
    }

    public void Down(long nodeId, string reason) => LogDown(nodeId, reason);

    /// <summary>Logs a failed connection attempt, unless the reason is the same as last time or the rate limit is reached.</summary>
    /// <param name="nodeId">The member's node id, or null for an unknown client.</param>
    /// <param name="isDialled">
    /// True for an outgoing connection. Each direction is tracked separately, because both can fail at once: a member can be unreachable
    /// while an impostor connects with its id.
    /// </param>
    /// <param name="reason">The failure as a phrase without a subject, such as "is refused: ...".</param>
    public void NoConnection(long? nodeId, bool isDialled, string address, string reason)
    {
        int leftOut;
        lock (_gate)
        {
            (long, bool) key = (nodeId ?? Strangers, isDialled);
            if (!_logged.TryGetValue(key, out LoggedReason? logged))
                _logged.Add(key, logged = new LoggedReason());
            if (logged.Reason == reason)
                return;
            logged.Reason = reason;
            if (!logged.MayLog(time))
                return;
            leftOut = logged.TakeLeftOut();
        }

        if (nodeId is { } member)
            LogNoConnection(member, address, reason);
        else
            LogStranger(address, reason);
        if (leftOut > 0)
            LogLeftOut(leftOut);
    }

    /// <summary>
    /// Returns why a node is not connected, or null if that is unknown. The text is a phrase to append to the node's name, such as "is
    /// refused: ...".
    /// </summary>
    public string? Reason(long nodeId)
    {
        lock (_gate)
            return _logged.GetValueOrDefault((nodeId, true))?.Reason ?? _logged.GetValueOrDefault((nodeId, false))?.Reason;
    }

    public void HandlerFailed(long nodeId, long group, PeerMethod method, Exception cause) =>
        LogHandlerFailed(nodeId, method, group, cause);

    private void Forget((long, bool) key)
    {
        if (_logged.TryGetValue(key, out LoggedReason? logged))
            logged.Reason = null;
    }

    [LoggerMessage(Level = LogLevel.Information, Message = "Connected to node {NodeId} ({Address})")]
    private partial void LogUp(long nodeId, string address);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Connection to node {NodeId} lost: {Reason}")]
    private partial void LogDown(long nodeId, string reason);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Node {NodeId} ({Address}) is not connected: it {Reason}")]
    private partial void LogNoConnection(long nodeId, string address, string reason);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Connection to raft.address from {Address} was refused: it {Reason}")]
    private partial void LogStranger(string address, string reason);

    [LoggerMessage(Level = LogLevel.Warning, Message = "{Count} more refused connections were not logged")]
    private partial void LogLeftOut(int count);

    [LoggerMessage(Level = LogLevel.Debug, Message = "Call {Method} of group {Group} from node {NodeId} failed")]
    private partial void LogHandlerFailed(long nodeId, PeerMethod method, long group, Exception cause);

    /// <summary>The last failure reason and the log rate limit of one node, or of all unknown clients together.</summary>
    private sealed class LoggedReason
    {
        private long? _minute;
        private int _lines;
        private int _leftOut;

        /// <summary>The last failure reason. Null if the node has connected since that failure.</summary>
        public string? Reason { get; set; }

        public bool MayLog(TimeProvider time)
        {
            if (_minute is not { } began || time.GetElapsedTime(began) >= TimeSpan.FromMinutes(1))
                (_minute, _lines) = (time.GetTimestamp(), 0);
            if (_lines++ < LinesPerMinute)
                return true;
            _leftOut++;
            return false;
        }

        public int TakeLeftOut()
        {
            int count = _leftOut;
            _leftOut = 0;
            return count;
        }
    }
}
