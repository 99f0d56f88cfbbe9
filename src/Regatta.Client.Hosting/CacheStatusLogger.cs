using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Client.Caching;

namespace Regatta.Client.Hosting;

/// <summary>Logs the problems of one cache. Settings are loaded before a logger exists, so it gets one later. Thread-safe.</summary>
internal sealed partial class CacheStatusLogger
{
    private const string Category = "Regatta.Client.Caching";

    private readonly Lock _gate = new();
    private ILogger _logger = NullLogger.Instance;
    private CacheStatus? _status;

    public void Report(CacheStatus status)
    {
        lock (_gate)
        {
            _status = status;
            if (status.Problem is null)
                LogRecovered(_logger, status.Table, status.Prefix, status.Revision);
            else
                LogDegraded(_logger, status.Table, status.Prefix, status.Revision, status.Problem);
        }
    }

    /// <summary>Sets the logger, and logs any problem that has appeared before.</summary>
    public CacheStatusLogger Attach(ILoggerFactory loggers)
    {
        lock (_gate)
        {
            _logger = loggers.CreateLogger(Category);
            if (_status is { Problem: not null } status)
                Report(status);
        }

        return this;
    }

    [LoggerMessage(Level = LogLevel.Warning, Message = "Cache degraded: table {Table}, prefix '{Prefix}', revision {Revision}: {Problem}")]
    private static partial void LogDegraded(ILogger logger, string table, string prefix, long revision, string problem);

    [LoggerMessage(Level = LogLevel.Information, Message = "Cache recovered: table {Table}, prefix '{Prefix}', revision {Revision}")]
    private static partial void LogRecovered(ILogger logger, string table, string prefix, long revision);
}
