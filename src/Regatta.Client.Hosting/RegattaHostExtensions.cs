using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Client.Configuration;

namespace Regatta.Client.Hosting;

/// <summary>Adds settings from Regatta to a hosted application.</summary>
public static class RegattaHostExtensions
{
    /// <summary>
    /// Adds a table to the configuration, like <see cref="RegattaConfigurationExtensions.AddRegatta"/>, and also monitors it. If settings
    /// are rejected or cannot be read, a warning is logged and the health check <c>regatta-settings:TABLE/PREFIX</c> reports Degraded.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// There is no cache file from an earlier run, and no valid settings arrived in time.
    /// </exception>
    public static IHostApplicationBuilder AddRegattaSettings(
        this IHostApplicationBuilder builder, Action<RegattaConfigurationOptions> configure)
    {
        ArgumentNullException.ThrowIfNull(builder);
        ArgumentNullException.ThrowIfNull(configure);
        SettingsHealthMonitor monitor = new();
        builder.Configuration.AddRegatta(options =>
        {
            configure(options);
            options.ProblemChanged += monitor.Report;
            builder.Services.AddHealthChecks().AddCheck($"regatta-settings:{options.Table}/{options.Prefix}", monitor);
        });
        builder.Services.AddSingleton<IHostedService>(
            services => monitor.AttachLogger(services.GetRequiredService<ILogger<SettingsHealthMonitor>>()));
        return builder;
    }
}
