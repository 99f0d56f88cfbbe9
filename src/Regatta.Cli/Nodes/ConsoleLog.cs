using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Console;
using Regatta.Cli.Running;
using Regatta.Node.Options;
using Regatta.Node.Startup;

namespace Regatta.Cli.Nodes;

/// <summary>Sets up logging for a process that runs nodes: one line per message, on standard error.</summary>
internal static class ConsoleLog
{
    private const string Timestamp = "yyyy-MM-ddTHH:mm:ss.fffZ";

    // Log to standard error, because scripts read standard output. Drop messages if the queue is full, so that a slow log reader cannot
    // block the node.
    private static readonly Action<ConsoleLoggerOptions> Options = console =>
    {
        console.LogToStandardErrorThreshold = LogLevel.Trace;
        console.QueueFullMode = ConsoleLoggerQueueFullMode.DropWrite;
    };

    /// <param name="node">Supplies the log format.</param>
    /// <param name="settings">Supplies the minimum log level.</param>
    /// <param name="context">Tells whether there is a terminal and whether colours are allowed.</param>
    /// <param name="holdsWarnings">Called for each warning; returns true to drop it. Only used if the log level is exactly Warning.</param>
    public static ILoggerFactory Open(NodeOptions node, ReloadableSettings settings, CommandContext context, Func<bool> holdsWarnings) =>
        LoggerFactory.Create(builder => Format(builder, node.LogsJson, context)
            // Silence the .NET host's logger. It would log web server errors that the node already reports itself.
            .AddFilter("Microsoft.Extensions.Hosting", LogLevel.None)
            .Services.Configure(Options)
            .Configure<LoggerFilterOptions>(filter => filter.Rules.Add(new LoggerFilterRule(
                providerName: null, categoryName: null, LogLevel.Debug,
                (_, _, message) => message >= settings.LogLevel
                    && (message != LogLevel.Warning || settings.LogLevel < LogLevel.Warning || !holdsWarnings())))));

    private static ILoggingBuilder Format(ILoggingBuilder builder, bool isJson, CommandContext context) => isJson
        ? builder
            .Configure(static factory => factory.ActivityTrackingOptions = ActivityTrackingOptions.TraceId | ActivityTrackingOptions.SpanId)
            .AddJsonConsole(static format =>
            {
                format.UseUtcTimestamp = true;
                format.TimestampFormat = Timestamp;
                format.IncludeScopes = true;
            })
        : builder.AddSimpleConsole(format =>
        {
            format.SingleLine = true;
            format.UseUtcTimestamp = true;
            format.TimestampFormat = Timestamp + " ";
            format.ColorBehavior =
                context.ErrorIsTerminal && !context.WithoutColors ? LoggerColorBehavior.Default : LoggerColorBehavior.Disabled;
        });
}
