using System.Net;
using Microsoft.AspNetCore.Http;
using Regatta.Server;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>
/// Checks the Host header to prevent DNS rebinding, in which a web page points its own domain at this machine to call it as a local client.
/// Immutable.
/// </summary>
/// <param name="names">
/// The value of the rest.allowed-hosts option. If it is empty, only loopback connections without TLS are checked.
/// </param>
internal sealed class HostHeaderAllowlist(IReadOnlyList<string> names)
{
    public ServerError? Validate(HttpContext http)
    {
        bool isChecked =
            names.Count > 0 || (!http.Request.IsHttps && http.Connection.LocalIpAddress is { } local && IPAddress.IsLoopback(local));
        if (!isChecked || Allows(http.Request.Host.Host))
            return null;
        return new ServerError(ErrorKind.PermissionDenied,
            $"the host name '{http.Request.Host.Host}' is not allowed (protection against DNS rebinding); use localhost or an IP address, "
                + "or add the name to rest.allowed-hosts");
    }

    private bool Allows(string host) =>
        HostPort.IsLoopback(host) || IPAddress.TryParse(host, out _) || names.Contains(host, StringComparer.OrdinalIgnoreCase);
}
