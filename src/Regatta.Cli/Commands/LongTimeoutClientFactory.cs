using Regatta.Client;

namespace Regatta.Cli.Commands;

internal static class LongTimeoutClientFactory
{
    /// <summary>The timeout for calls during which a site may have to fetch whole tables.</summary>
    public static TimeSpan TableFetchTimeout { get; } = TimeSpan.FromMinutes(10);

    public static RegattaClient Create(CommandInvocation run, TimeSpan minTimeout) =>
        new(run.ConnectionOptions.Timeout < minTimeout ? run.ConnectionOptions with { Timeout = minTimeout } : run.ConnectionOptions);
}
