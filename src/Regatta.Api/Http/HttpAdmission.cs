using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>Refusals that all APIs at rest.address share.</summary>
internal static class HttpAdmission
{
    /// <summary>For an anonymous caller, if the gRPC port requires a client certificate.</summary>
    public static readonly ServerError NoName = new(
        ErrorKind.Unauthenticated,
        "this port does not accept client certificates: send a token as `authorization: Bearer TOKEN`; "
            + "`regatta access token create NAME` makes one");
}
