using Regatta.Cli.Bulk;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>
/// Runs calls whose duration grows with a table's size, and shows their progress. Only a timeout that the user has set ends them. The
/// connection's pings detect a node that has gone silent. See docs/design/interfaces.md#commands-on-large-tables.
/// </summary>
internal static class LongRunningCall
{
    // A call without any deadline would get the node's default of a few seconds.
    private static readonly TimeSpan MaxTimeout = TimeSpan.FromDays(7);
    private static readonly TimeSpan StepTimeout = TimeSpan.FromMinutes(1);

    /// <summary>The timeout for calls during which a site may have to fetch whole tables.</summary>
    public static TimeSpan TableFetchTimeout { get; } = TimeSpan.FromMinutes(10);

    /// <summary>Creates a client for calls that are slow, but bounded.</summary>
    public static RegattaClient CreateClient(CommandInvocation run, TimeSpan minTimeout) =>
        new(run.ConnectionOptions.Timeout < minTimeout ? run.ConnectionOptions with { Timeout = minTimeout } : run.ConnectionOptions);

    /// <param name="activity">What the user waits for, such as "hashing table t".</param>
    /// <param name="minTimeout">The lower bound for a timeout that the user has set.</param>
    public static async Task<T> RunAsync<T>(
        CommandInvocation run, string activity, Func<RegattaClient, Task<T>> call, TimeSpan minTimeout = default)
    {
        using RegattaClient client = run.HasExplicitTimeout ? CreateClient(run, minTimeout) : new(WithoutTimeout(run.ConnectionOptions));
        return await ProgressDisplay.RunAsync(run.Context, () => activity, () => call(client));
    }

    public static ClientOptions WithoutTimeout(ClientOptions options) => WithTimeout(options, MaxTimeout);

    /// <summary>Options for work that has thousands of pages or parts, so that one slow step does not end it.</summary>
    public static ClientOptions WithStepTimeout(CommandInvocation run) =>
        run.HasExplicitTimeout ? run.ConnectionOptions : WithTimeout(run.ConnectionOptions, StepTimeout);

    private static ClientOptions WithTimeout(ClientOptions options, TimeSpan timeout) =>
        options with { Timeout = timeout, ConnectTimeout = options.Timeout / (options.Endpoints.Count + 1) };
}
