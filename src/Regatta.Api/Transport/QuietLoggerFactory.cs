using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;

namespace Regatta.Api.Transport;

/// <summary>A logger factory that lets ASP.NET Core and gRPC log only warnings and errors.</summary>
/// <remarks>
/// Their messages about individual requests and connections are dropped entirely, because client mistakes do not belong in the node's log.
/// This also stops ASP.NET Core from creating a logging scope and an <c>Activity</c> for each call. Messages about startup failures are
/// dropped too, because those failures are also thrown as exceptions.
/// </remarks>
internal sealed class QuietLoggerFactory(ILoggerFactory loggers) : ILoggerFactory
{
    private static readonly string[] SuppressedCategories =
    [
        "Microsoft.AspNetCore.Hosting.Diagnostics",
        "Microsoft.AspNetCore.Routing",
        "Microsoft.AspNetCore.Server.Kestrel.Http2",
        "Microsoft.Extensions.Hosting",
        "Grpc.AspNetCore.Server",
    ];

    public ILogger CreateLogger(string categoryName)
    {
        if (SuppressedCategories.Any(prefix => categoryName.StartsWith(prefix, StringComparison.Ordinal)))
            return NullLogger.Instance;
        if (categoryName.StartsWith("Regatta.", StringComparison.Ordinal))
            return loggers.CreateLogger(categoryName);
        return new MinLevelLogger(loggers.CreateLogger(categoryName));
    }

    public void AddProvider(ILoggerProvider provider) => throw new NotSupportedException("Add providers to the node's own logger factory.");

    public void Dispose()
    {
        // Do not dispose the wrapped factory. It is owned by the code that started the node.
    }

    private sealed class MinLevelLogger(ILogger inner) : ILogger
    {
        public IDisposable? BeginScope<TState>(TState state)
            where TState : notnull => null;

        public bool IsEnabled(LogLevel logLevel) => logLevel >= LogLevel.Warning && inner.IsEnabled(logLevel);

        public void Log<TState>(
            LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
        {
            if (IsEnabled(logLevel))
                inner.Log(logLevel, eventId, state, exception, formatter);
        }
    }
}
