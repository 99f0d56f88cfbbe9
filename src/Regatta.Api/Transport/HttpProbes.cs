using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

internal static class HttpProbes
{
    /// <summary>Wraps the handler of an HTTP probe, so that it counts toward the port's rate of health checks.</summary>
    public static RequestDelegate Limit(RequestDelegate probe) => async http =>
    {
        await http.Features.Get<ClientConnection>()!.WaitForHealthCheckAsync(http.RequestAborted)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (!http.RequestAborted.IsCancellationRequested)
            await probe(http);
    };
}
