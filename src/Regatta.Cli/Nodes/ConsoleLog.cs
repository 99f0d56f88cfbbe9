using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Console;
using Regatta.Cli.Running;
using Regatta.Node.Options;

namespace Regatta.Cli.Nodes;

/// <summary>Sets up logging for a process that runs nodes: one line per message, on standard error.</summary>
internal static class ConsoleLog
{
    private const string Timestamp = "yyyy-MM-ddTHH:mm:ss.fffZ";

    // Standard output is for scripts. A log reader that blocks must not block the node.
    private static readonly Action<ConsoleLoggerOptions> Options = console =>
    {
        console.LogToStandardErrorThreshold = LogLevel.Trace;
        console.QueueFullMode = ConsoleLoggerQueueFullMode.DropWrite;
    };

    /// <param name="node">Its level is the least that is logged.</param>
    /// <param name="context">Tells whether there is a terminal and whether colours are allowed.</param>
    /// <param name="holdsWarnings">
    /// Whether to drop warnings now; called for each of them. Has no effect if the level is higher than warning.
    /// </param>
    public static ILoggerFactory Open(NodeOptions node, CommandContext context, Func<bool> holdsWarnings) =>
        LoggerFactory.Create(builder => Format(builder, node.LogsJson, context)
            // The node's own message already has the web server's error.
            .AddFilter("Microsoft.Extensions.Hosting", LogLevel.None)
            .Services.Configure(Options)
            .Configure<LoggerFilterOptions>(filter => filter.Rules.Add(new LoggerFilterRule(
                providerName: null, categoryName: null, node.LogLevel,
                (_, _, message) => message != LogLevel.Warning || node.LogLevel < LogLevel.Warning || !holdsWarnings()))));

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
