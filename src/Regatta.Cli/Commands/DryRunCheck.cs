using Grpc.Core;
using Regatta.Client;

namespace Regatta.Cli.Commands;

internal static class DryRunCheck
{
    /// <summary>Lets the nodes make all checks of a request, without the change. Only warns if Go Regatta would get the request.</summary>
    /// <param name="send">Sends the real request with the given client. The reply is empty.</param>
    /// <exception cref="RegattaException">The real request would fail in the same way.</exception>
    public static Task CheckAsync(this CommandInvocation run, Func<RegattaClient, Task> send) =>
        run.CheckAsync(LongRunningCall.WithStepTimeout(run), send);

    public static async Task CheckAsync(this CommandInvocation run, ClientOptions options, Func<RegattaClient, Task> send)
    {
        using RegattaClient client = new(options with { IsDryRun = true });
        try
        {
            await send(client);
        }
        catch (RegattaException e) when (e.Status == StatusCode.Unimplemented)
        {
            run.Warn(
                "not all checks were made, so the change may still be refused",
                "a full check is impossible while this site or its leader site runs Go Regatta");
        }
    }
}
