using System.Net;
using Microsoft.AspNetCore.Http;
using Regatta.Server;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>Stops DNS rebinding: a web page could point its own name at this machine, and then call as a local user. Immutable.</summary>
/// <param name="names">The option rest.allowed-hosts. If it is empty, only loopback connections without TLS are checked.</param>
internal sealed class AllowedHosts(IReadOnlyList<string> names)
{
    /// <returns>The error to send, or null if the request's host name is allowed.</returns>
    public ServerError? Refusal(HttpContext http)
    {
        bool isChecked =
            names.Count > 0 || (!http.Request.IsHttps && http.Connection.LocalIpAddress is { } local && IPAddress.IsLoopback(local));
        return !isChecked || Allows(http.Request.Host.Host) ? null : new ServerError(ErrorKind.PermissionDenied,
            $"the host name '{http.Request.Host.Host}' is not allowed (protection against DNS rebinding); use localhost or an IP address, "
                + "or add the name to rest.allowed-hosts");
    }

    private bool Allows(string host) =>
        HostPort.IsLoopback(host) || IPAddress.TryParse(host, out _) || names.Contains(host, StringComparer.OrdinalIgnoreCase);
}
