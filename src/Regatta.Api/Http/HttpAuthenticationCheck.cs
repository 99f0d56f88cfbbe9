using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Http;

internal static class HttpAuthenticationCheck
{
    private static readonly ServerError TokenRequired = new(
        ErrorKind.Unauthenticated,
        "the request needs a token; create one with "
            + "`regatta access token create NAME`, and send the header `authorization: Bearer TOKEN`");

    /// <summary>
    /// Returns an error if the HTTP caller is unauthenticated; otherwise null. Used when the gRPC port requires client certificates, so
    /// that clients cannot avoid authentication by switching to HTTP.
    /// </summary>
    public static ServerError? CheckAuthenticated(Caller caller)
    {
        if (caller.IsAuthenticated)
            return null;
        if (caller.RefusalReason is { } problem)
            return new ServerError(ErrorKind.IdentityRefused, problem);
        return TokenRequired;
    }
}
