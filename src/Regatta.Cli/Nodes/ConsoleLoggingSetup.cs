using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Console;
using Regatta.Cli.Running;
using Regatta.Node.Options;
using Regatta.Node.Startup;

namespace Regatta.Cli.Nodes;

/// <summary>Sets up logging for a process that runs nodes: one line per message, on standard error.</summary>
internal static class ConsoleLoggingSetup
{
    private const string TimestampFormat = "yyyy-MM-ddTHH:mm:ss.fffZ";

    // Log to standard error, because scripts read standard output. Drop messages if the queue is full, so that a slow log reader cannot
    // block the node.
    private static readonly Action<ConsoleLoggerOptions> ConfigureConsole = console =>
    {
        console.LogToStandardErrorThreshold = LogLevel.Trace;
        console.QueueFullMode = ConsoleLoggerQueueFullMode.DropWrite;
    };

    /// <param name="suppressWarnings">
    /// Called for each warning; returns true to drop it. Only used if the log level is exactly Warning.
    /// </param>
    public static ILoggerFactory CreateFactory(
        NodeOptions node, ReloadableSettings settings, CommandContext context, Func<bool> suppressWarnings) =>
        LoggerFactory.Create(builder => AddFormatter(builder, node.LogsJson, context)
            // Silence the .NET host's logger. It would log web server errors that the node already reports itself.
            .AddFilter("Microsoft.Extensions.Hosting", LogLevel.None)
            .Services.Configure(ConfigureConsole)
            .Configure<LoggerFilterOptions>(filter => filter.Rules.Add(new LoggerFilterRule(
                providerName: null, categoryName: null, LogLevel.Debug,
                (_, _, level) => level >= settings.LogLevel
                    && (level != LogLevel.Warning || settings.LogLevel < LogLevel.Warning || !suppressWarnings())))));

    private static ILoggingBuilder AddFormatter(ILoggingBuilder builder, bool isJson, CommandContext context) =>
        isJson ? AddJsonFormatter(builder) : AddTextFormatter(builder, context);

    private static ILoggingBuilder AddJsonFormatter(ILoggingBuilder builder) =>
        builder
            .Configure(static factory => factory.ActivityTrackingOptions = ActivityTrackingOptions.TraceId | ActivityTrackingOptions.SpanId)
            .AddJsonConsole(static format =>
            {
                format.UseUtcTimestamp = true;
                format.TimestampFormat = TimestampFormat;
                format.IncludeScopes = true;
            });

    private static ILoggingBuilder AddTextFormatter(ILoggingBuilder builder, CommandContext context) =>
        builder.AddSimpleConsole(format =>
        {
            format.SingleLine = true;
            format.UseUtcTimestamp = true;
            format.TimestampFormat = TimestampFormat + " ";
            format.ColorBehavior =
                context.IsStderrTerminal && !context.IsColorDisabled ? LoggerColorBehavior.Default : LoggerColorBehavior.Disabled;
        });
}
