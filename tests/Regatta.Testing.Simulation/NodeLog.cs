using Microsoft.Extensions.Logging;
using Regatta.Server.Promotions;

namespace Regatta.Testing.Simulation;

/// <summary>A line of a node's log.</summary>
/// <param name="Name">The class and the event, such as <c>Promotion.LogBegun</c>.</param>
public sealed record LoggedMessage(
    Node Node, LogLevel Level, string Name, string Text, Exception? Exception, IReadOnlyList<KeyValuePair<string, object?>> Fields);

/// <summary>Passes the log of a process to the world, until the process has died.</summary>
internal sealed class NodeLog(Node node, CancellationToken died) : ILoggerFactory
{
    public ILogger CreateLogger(string categoryName) => new Logger(node, categoryName[(categoryName.LastIndexOf('.') + 1)..], died);

    public void AddProvider(ILoggerProvider provider) => throw new NotSupportedException();

    public void Dispose()
    {
    }

    private sealed class Logger(Node node, string source, CancellationToken died) : ILogger
    {
        public IDisposable? BeginScope<TState>(TState state)
            where TState : notnull => null;

        public bool IsEnabled(LogLevel logLevel) =>
            (logLevel >= LogLevel.Information || source == nameof(RecoveryDriver)) && !died.IsCancellationRequested;

        public void Log<TState>(
            LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
        {
            if (!IsEnabled(logLevel))
                return;
            if (logLevel < LogLevel.Information)
            {
                node.Site.World.OnPhaseEntered();
                return;
            }

            string name = $"{source}.{eventId.Name}";
            node.Site.World.Scheduler.Trace(node.Name, name, (long)logLevel);
            node.Site.World.OnLogged(new LoggedMessage(
                node, logLevel, name, formatter(state, exception), exception, state as IReadOnlyList<KeyValuePair<string, object?>> ?? []));
        }
    }
}
