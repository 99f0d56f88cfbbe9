using System.Net;
using Microsoft.AspNetCore.Http;
using Regatta.Server;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>Refusals that all APIs at rest.address share.</summary>
internal static class HttpAdmission
{
    /// <summary>For an anonymous caller, if the gRPC port requires a client certificate.</summary>
    public static readonly ServerError NoName = new(
        ErrorKind.Unauthenticated,
        "this port does not ask for your certificate: send a token, `authorization: Bearer TOKEN`; "
            + "`regatta access token create NAME` makes one");

    private static readonly ServerError Rebound = new(ErrorKind.PermissionDenied,
        "call this port as localhost, or by an IP address: a web page may have given its own name to this machine");

    /// <summary>Stops DNS rebinding: a web page could point its own name at this machine, and then call as a local user.</summary>
    /// <returns>Null: the request may proceed.</returns>
    public static ServerError? CheckHost(HttpContext http) =>
        !http.Request.IsHttps && http.Connection.LocalIpAddress is { } local && IPAddress.IsLoopback(local)
            && !HostPort.IsLoopback(http.Request.Host.Host) && !IPAddress.TryParse(http.Request.Host.Host, out _)
            ? Rebound
            : null;
}
