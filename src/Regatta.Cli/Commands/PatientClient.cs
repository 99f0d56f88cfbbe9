using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>Creates clients for calls that take longer than the usual timeout.</summary>
internal static class PatientClient
{
    /// <summary>For a call in which a site may fetch whole tables.</summary>
    public static TimeSpan FetchTimeout { get; } = TimeSpan.FromMinutes(10);

    /// <summary>A client with the command's options, and at least this timeout.</summary>
    public static RegattaClient Of(Invocation run, TimeSpan least) =>
        new(run.Connection.Timeout < least ? run.Connection with { Timeout = least } : run.Connection);
}
