using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>Creates clients for calls that take longer than the usual timeout.</summary>
internal static class PatientClient
{
    /// <summary>The timeout for calls during which a site may have to fetch whole tables.</summary>
    public static TimeSpan FetchTimeout { get; } = TimeSpan.FromMinutes(10);

    /// <summary>Creates a client with the command's connection options, raising the timeout to the given minimum.</summary>
    public static RegattaClient Of(Invocation run, TimeSpan least) =>
        new(run.Connection.Timeout < least ? run.Connection with { Timeout = least } : run.Connection);
}
