using Grpc.Core;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;
using Regatta.Server.Kv;

namespace Regatta.Api.Transport;

/// <summary>
/// The settings shared by all calls on one listening port, such as how errors are reported and who the callers are (native clients, etcd
/// clients or other sites).
/// </summary>
/// <param name="ErrorToStatus">Maps a server error to the gRPC status that this port's API (native or etcd) uses for it.</param>
internal sealed record PortCallPolicy(CallGuard ExceptionTranslator, Func<ServerError, Status> ErrorToStatus)
{
    /// <summary>Runs before every call, and throws to reject it. If null, all calls are accepted.</summary>
    public Action<Call>? AdmissionCheck { get; init; }

    /// <summary>Recognizes the callers that get only a little memory. If null, there are none.</summary>
    public IAuthenticationCheck? AuthenticationCheck { get; init; }

    /// <summary>
    /// Whether this is the replication port. Its callers are nodes of other sites, which pass along their clients' identities.
    /// </summary>
    public bool IsReplicationPort { get; init; }

    /// <summary>Whether calls on this port follow etcd's semantics; see <see cref="Call.HasEtcdSemantics"/>.</summary>
    public bool UsesEtcdSemantics { get; init; }

    /// <summary>Cancelled when the node begins to stop.</summary>
    public CancellationToken NodeStopping { get; init; }

    /// <summary>If null, slow requests are not logged.</summary>
    public SlowRequestLog? SlowRequests { get; init; }

    /// <summary>If null, requests are not counted for <c>regatta top</c>.</summary>
    public HotKeyTracker? HotKeys { get; init; }

    /// <summary>Null if OpenID Connect sign-in is disabled.</summary>
    public OidcIssuerRegistry? OidcIssuers { get; init; }

    /// <summary>If null, no stream's token can be renewed.</summary>
    public RenewableStreams? RenewableStreams { get; init; }

    /// <summary>
    /// Refreshes the OpenID Connect issuer's signing keys if the call's token was signed with an unknown key. This is rare, so the task
    /// almost always completes immediately. Never throws.
    /// </summary>
    public Task RefreshSigningKeysAsync(ServerCallContext context)
    {
        if (OidcIssuers is not null
            && IncomingGrpcCall.BearerTokenOf(HttpCallContext.GetHttpContextOf(context).Request.Headers, this) is { } token)
            return OidcIssuers.RefreshKeysIfNeededAsync(token);
        return Task.CompletedTask;
    }

    public RpcMethodMiddleware CreateMiddleware(IMethod method) => new(this, ExceptionTranslator.Metrics.ForMethod(method));
}
