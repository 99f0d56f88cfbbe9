using Microsoft.Extensions.Logging;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Node.Startup;

namespace Regatta.Cli.Nodes;

/// <summary>Reloads a node's log level and certificates at every SIGHUP, until it is disposed.</summary>
internal sealed partial class SettingsReloader : IAsyncDisposable
{
    private const string LogLevelOptionName = "log-level";

    private readonly CancellationTokenSource _stop = new();
    private readonly NodeOptions _startupOptions;
    private readonly ReloadableSettings _settings;
    private readonly ILogger _logger;
    private readonly Task _reloadTask;

    public SettingsReloader(
        SighupListener sighup, Func<EffectiveSettings> readSettings, NodeOptions startupOptions, ReloadableSettings settings,
        ILogger logger)
    {
        (_startupOptions, _settings, _logger) = (startupOptions, settings, logger);
        _reloadTask = RunAsync(sighup, readSettings);
    }

    public async ValueTask DisposeAsync()
    {
        await _stop.CancelAsync();
        await _reloadTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stop.Dispose();
    }

    private async Task RunAsync(SighupListener sighup, Func<EffectiveSettings> readSettings)
    {
        while (true)
        {
            await sighup.WaitAsync(_stop.Token);
            try
            {
                _settings.ReloadCertificates();
                Apply(readSettings());
            }
            catch (Exception e)
            {
                // No file may end the node, or make it deaf to the next signal.
                LogFailed(e.Message);
            }
        }
    }

    private void Apply(EffectiveSettings settings)
    {
        if (settings.Errors.Count > 0)
        {
            LogFailed(string.Join("; ", settings.Errors));
            return;
        }

        _settings.LogLevel = settings.Options.LogLevel;
        string[] changedOptions =
        [
            .. OptionCatalog.All.Where(option => option.Name != LogLevelOptionName
                && option.FormatValue(settings.Options) != option.FormatValue(_startupOptions))
                .Select(static option => option.Name),
        ];
        if (changedOptions.Length > 0)
            LogNeedsRestart(string.Join(", ", changedOptions));
        (string level, string source) =
            (OptionCatalog.Find(LogLevelOptionName)!.FormatValue(settings.Options), settings.GetSource(LogLevelOptionName));
        LogReloaded(level, source);
    }

    [LoggerMessage(LogLevel.Information, "Configuration reloaded: log-level is {Level} ({Source})")]
    private partial void LogReloaded(string level, string source);

    [LoggerMessage(LogLevel.Warning, "Changed options need a restart: {Options}")]
    private partial void LogNeedsRestart(string options);

    [LoggerMessage(LogLevel.Error, "Configuration reload failed; the node keeps its options: {Reason}")]
    private partial void LogFailed(string reason);
}
