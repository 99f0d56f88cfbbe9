using Microsoft.Extensions.Logging;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Adds the group id to DotNext's log messages, and lowers its warnings to debug level. Errors keep their level. The warnings are too
/// noisy: DotNext reports a lagging or unreachable follower on every AppendEntries, and Regatta already logs such events once.
/// </summary>
internal sealed class ConsensusLogger(ILogger inner, long group) : ILogger
{
    private const int InstallingSnapshot = 74018;

    public IDisposable? BeginScope<TState>(TState state)
        where TState : notnull => inner.BeginScope(state);

    public bool IsEnabled(LogLevel logLevel) => inner.IsEnabled(Quieter(logLevel));

    public void Log<TState>(
        LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
    {
        LogLevel level = eventId.Id == InstallingSnapshot ? LogLevel.Debug : Quieter(logLevel);
        if (inner.IsEnabled(level))
            inner.Log(level, eventId, state, exception, (said, cause) => $"Group {group}: {formatter(said, cause)}");
    }

    private static LogLevel Quieter(LogLevel level) => level == LogLevel.Warning ? LogLevel.Debug : level;
}
