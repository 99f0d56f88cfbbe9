using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Input;

/// <summary>Refuses to send a secret to an <see cref="ClientOptions.FindExposedEndpoint">exposed endpoint</see>.</summary>
internal static class PlaintextCheck
{
    /// <param name="secret">What would be sent, such as "token".</param>
    /// <param name="endpointsOption">The name of the option with the endpoints.</param>
    /// <param name="caOption">The name of the option with the CA.</param>
    /// <exception cref="CommandException">An endpoint is on another machine, and has neither TLS nor a scheme.</exception>
    public static void ThrowIfExposed(ClientOptions connection, string secret, string endpointsOption, string caOption)
    {
        if (connection.FindExposedEndpoint() is not { } exposed)
            return;
        throw CommandException.UsageError(
            $"the {secret} was not sent: {exposed} would be called without TLS, so others on the network could read it",
            $"use {endpointsOption} {WithScheme("https")} or {caOption} FILE; "
                + $"if nobody else is on that network, use {endpointsOption} {WithScheme("http")}");

        string WithScheme(string scheme) => string.Join(',', connection.Endpoints.Select(endpoint => $"{scheme}://{endpoint}"));
    }
}
