using Microsoft.Extensions.Logging;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Node.Startup;

namespace Regatta.Cli.Nodes;

/// <summary>Reloads a node's log level and certificates at every SIGHUP, until it is disposed.</summary>
internal sealed partial class SettingsReloader : IAsyncDisposable
{
    private const string LevelOption = "log-level";

    private readonly CancellationTokenSource _stop = new();
    private readonly NodeOptions _started;
    private readonly ReloadableSettings _current;
    private readonly ILogger _logger;
    private readonly Task _running;

    /// <param name="read">Reads the node's settings from all their sources.</param>
    /// <param name="started">The options that the node started with.</param>
    public SettingsReloader(Hangups hangups, Func<EffectiveSettings> read, NodeOptions started, ReloadableSettings current, ILogger logger)
    {
        (_started, _current, _logger) = (started, current, logger);
        _running = RunAsync(hangups, read);
    }

    public async ValueTask DisposeAsync()
    {
        await _stop.CancelAsync();
        await _running.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stop.Dispose();
    }

    private async Task RunAsync(Hangups hangups, Func<EffectiveSettings> read)
    {
        while (true)
        {
            await hangups.NextAsync(_stop.Token);
            try
            {
                _current.ReloadCertificates();
                Apply(read());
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

        _current.LogLevel = settings.Options.LogLevel;
        string[] changed =
        [
            .. OptionCatalog.All.Where(option => option.Name != LevelOption && option.Text(settings.Options) != option.Text(_started))
                .Select(static option => option.Name),
        ];
        if (changed.Length > 0)
            LogNeedsRestart(string.Join(", ", changed));
        (string level, string source) = (OptionCatalog.Find(LevelOption)!.Text(settings.Options), settings.SourceOf(LevelOption));
        LogReloaded(level, source);
    }

    [LoggerMessage(LogLevel.Information, "Configuration reloaded: log-level is {Level} ({Source})")]
    private partial void LogReloaded(string level, string source);

    [LoggerMessage(LogLevel.Warning, "Changed options need a restart: {Options}")]
    private partial void LogNeedsRestart(string options);

    [LoggerMessage(LogLevel.Error, "Configuration reload failed; the node keeps its options: {Reason}")]
    private partial void LogFailed(string reason);
}
