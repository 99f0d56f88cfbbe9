using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Client.Configuration;

namespace Regatta.Client.Hosting;

/// <summary>
/// Logs problems with application settings that are loaded from a Regatta table, and reports them in a health check. No logger exists yet
/// when the settings are first loaded, so this class is registered as a hosted service to receive one later. Thread-safe.
/// </summary>
internal sealed partial class SettingsHealthMonitor : IHealthCheck, IHostedService
{
    private readonly Lock _gate = new();
    private ILogger _logger = NullLogger.Instance;
    private volatile RegattaConfigurationStatus? _status;

    public void Report(RegattaConfigurationStatus status)
    {
        lock (_gate)
        {
            _status = status;
            if (status.Problem is null)
                LogRecovered(_logger, status.Table, status.Revision);
            else
                LogProblem(_logger, status.Table, status.Revision, status.Problem);
        }
    }

    /// <summary>Sets the logger, and logs any current problem that appeared before a logger was available.</summary>
    public SettingsHealthMonitor AttachLogger(ILogger logger)
    {
        lock (_gate)
        {
            _logger = logger;
            if (_status is { Problem: not null } status)
                Report(status);
        }

        return this;
    }

    /// <summary>
    /// Returns Degraded if there is a problem with the settings. Never returns Unhealthy, because one bad setting must not take every
    /// instance of the application out of service.
    /// </summary>
    public Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken = default) =>
        Task.FromResult(_status?.Problem is { } problem ? HealthCheckResult.Degraded(problem) : HealthCheckResult.Healthy());

    public Task StartAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    [LoggerMessage(Level = LogLevel.Warning, Message = "Settings degraded: table {Table}, using revision {Revision}: {Problem}")]
    private static partial void LogProblem(ILogger logger, string table, long revision, string problem);

    [LoggerMessage(Level = LogLevel.Information, Message = "Settings recovered: table {Table}, using revision {Revision}")]
    private static partial void LogRecovered(ILogger logger, string table, long revision);
}
