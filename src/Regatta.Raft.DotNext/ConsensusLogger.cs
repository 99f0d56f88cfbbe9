using Microsoft.Extensions.Logging;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Adapts DotNext's log messages: adds the group id and lowers warnings to debug level. DotNext warns at every AppendEntries about events
/// that are normal in a cluster, such as followers that lag or are unreachable; Regatta logs these once itself. Errors keep their level.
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
