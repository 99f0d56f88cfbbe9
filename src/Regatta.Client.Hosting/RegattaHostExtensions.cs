using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Client.Caching;
using Regatta.Client.Configuration;

namespace Regatta.Client.Hosting;

/// <summary>Adds settings from Regatta to a hosted application.</summary>
public static class RegattaHostExtensions
{
    /// <summary>
    /// Adds a table to the configuration, like <see cref="RegattaConfigurationExtensions.AddRegatta"/>, and also monitors it. If settings
    /// are rejected or stale, or no node answers, a warning is logged and the health check <c>regatta-settings:TABLE/PREFIX</c> reports
    /// Degraded. Settings are saved to the snapshot file, and accepted in a staged release, only once the host has started with them.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// There is no snapshot file from an earlier run, and no valid settings arrived in time.
    /// </exception>
    public static IHostApplicationBuilder AddRegattaSettings(
        this IHostApplicationBuilder builder, Action<RegattaConfigurationOptions> configure)
    {
        ArgumentNullException.ThrowIfNull(builder);
        ArgumentNullException.ThrowIfNull(configure);
        CacheStatusLogger logger = new();
        // A setting such as a mistyped log level stops the host before any reload listener exists that could refuse it.
        TaskCompletionSource started = new(TaskCreationOptions.RunContinuationsAsynchronously);
        builder.Configuration.AddRegatta(options =>
        {
            configure(options);
            options.StatusChanged += logger.Report;
            options.ApplicationStarted = started.Task;
        });
        // The manager creates a new provider for each source when its list of sources changes.
        IConfigurationRoot root = (IConfigurationRoot)builder.Configuration;
        int index = root.GetRegattaStatus().Count - 1;
        CacheStatus first = root.GetRegattaStatus()[index];
        builder.Services.AddHealthChecks()
            .AddCheck($"regatta-settings:{first.Table}/{first.Prefix}", new CacheHealthCheck(() => root.GetRegattaStatus()[index]));
        builder.Services.AddSingleton<IHostedService>(services => new StartupStep(_ =>
        {
            logger.Attach(services.GetRequiredService<ILoggerFactory>());
            services.GetRequiredService<IHostApplicationLifetime>().ApplicationStarted.Register(() => started.TrySetResult());
            return Task.CompletedTask;
        }));
        return builder;
    }
}
