using Microsoft.Extensions.Logging;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Adds the group id to DotNext's log messages, and lowers its warnings to debug level. Errors keep their level. The warnings are too
/// noisy: DotNext reports a lagging or unreachable follower on every AppendEntries, and Regatta already logs such events once.
/// </summary>
internal sealed class ConsensusLogger(ILogger inner, long group) : ILogger
{
    private const int InstallingSnapshotEventId = 74018;

    public IDisposable? BeginScope<TState>(TState state)
        where TState : notnull => inner.BeginScope(state);

    public bool IsEnabled(LogLevel logLevel) => inner.IsEnabled(DemoteWarning(logLevel));

    public void Log<TState>(
        LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
    {
        LogLevel level = eventId.Id == InstallingSnapshotEventId ? LogLevel.Debug : DemoteWarning(logLevel);
        if (inner.IsEnabled(level))
            inner.Log(level, eventId, state, exception, (logState, cause) => $"Group {group}: {formatter(logState, cause)}");
    }

    private static LogLevel DemoteWarning(LogLevel level) => level == LogLevel.Warning ? LogLevel.Debug : level;
}
