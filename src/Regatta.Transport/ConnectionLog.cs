using Microsoft.Extensions.Logging;

namespace Regatta.Transport;

/// <summary>Logs when connections to other nodes open, close or fail. Thread-safe.</summary>
/// <remarks>
/// Dialling is retried forever, so a failure is logged only when its reason changes. Failures are also limited to <c>MaxLinesPerMinute</c>,
/// so that unknown clients cannot flood the log.
/// </remarks>
internal sealed partial class ConnectionLog(ILogger logger, TimeProvider time)
{
    /// <summary>Each member has its own limit, and all unknown clients share one.</summary>
    internal const int MaxLinesPerMinute = 10;

    /// <summary>The placeholder node id that all unknown clients share, so that they cannot grow the dictionary without bound.</summary>
    private const long UnknownClientId = long.MinValue;

    private readonly Lock _gate = new();
    private readonly Dictionary<(long NodeId, bool IsOutgoing), FailureLogState> _failures = [];

    public void RecordConnected(long nodeId, string address)
    {
        lock (_gate)
        {
            ClearReason((nodeId, true));
            ClearReason((nodeId, false));
        }

        LogUp(nodeId, address);
    }

    public void RecordDisconnected(long nodeId, string reason) => LogDown(nodeId, reason);

    /// <param name="nodeId">The member's node id, or null for an unknown client.</param>
    /// <param name="isOutgoing">
    /// True for an outgoing connection. Each direction is tracked separately, because both can fail at once: a member can be unreachable
    /// while an impostor connects with its id.
    /// </param>
    /// <param name="reason">The failure as a phrase without a subject, such as "is refused: ...".</param>
    public void RecordFailure(long? nodeId, bool isOutgoing, string address, string reason)
    {
        int suppressedCount;
        lock (_gate)
        {
            (long, bool) key = (nodeId ?? UnknownClientId, isOutgoing);
            if (!_failures.TryGetValue(key, out FailureLogState? state))
                _failures.Add(key, state = new FailureLogState());
            if (state.LastFailureReason == reason)
                return;
            state.LastFailureReason = reason;
            if (!state.TryAcquireLogLine(time))
                return;
            suppressedCount = state.TakeSuppressedCount();
        }

        if (nodeId is { } member)
            LogNoConnection(member, address, reason);
        else
            LogStranger(address, reason);
        if (suppressedCount > 0)
            LogLeftOut(suppressedCount);
    }

    /// <summary>
    /// Returns why a node is not connected, or null if that is unknown. The text is a phrase to append to the node's name, such as "is
    /// refused: ...".
    /// </summary>
    public string? GetFailureReason(long nodeId)
    {
        lock (_gate)
            return _failures.GetValueOrDefault((nodeId, true))?.LastFailureReason
                ?? _failures.GetValueOrDefault((nodeId, false))?.LastFailureReason;
    }

    public void RecordHandlerFailure(long nodeId, long group, PeerMethod method, Exception cause) =>
        LogHandlerFailed(nodeId, method, group, cause);

    private void ClearReason((long, bool) key)
    {
        if (_failures.TryGetValue(key, out FailureLogState? state))
            state.LastFailureReason = null;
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

    private sealed class FailureLogState
    {
        private long? _windowStartedAt;
        private int _lineCount;
        private int _suppressedCount;

        /// <summary>The last failure reason. Null if the node has connected since that failure.</summary>
        public string? LastFailureReason { get; set; }

        public bool TryAcquireLogLine(TimeProvider time)
        {
            if (_windowStartedAt is not { } startedAt || time.GetElapsedTime(startedAt) >= TimeSpan.FromMinutes(1))
                (_windowStartedAt, _lineCount) = (time.GetTimestamp(), 0);
            if (_lineCount++ < MaxLinesPerMinute)
                return true;
            _suppressedCount++;
            return false;
        }

        public int TakeSuppressedCount()
        {
            int count = _suppressedCount;
            _suppressedCount = 0;
            return count;
        }
    }
}
