using Grpc.Core;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// The settings shared by all calls on one listening port, such as how errors are reported and who the callers are (native clients, etcd
/// clients or other sites).
/// </summary>
/// <param name="StatusOf">Maps a server error to the gRPC status that this port's API (native or etcd) uses for it.</param>
internal sealed record Port(CallGuard Guard, Func<ServerError, Status> StatusOf)
{
    /// <summary>Runs before every call, and throws to reject it. If null, all calls are accepted.</summary>
    public Action<Call>? Admit { get; init; }

    /// <summary>Recognizes the callers that get only a little memory. If null, there are none.</summary>
    public IStrangerCheck? Strangers { get; init; }

    /// <summary>
    /// Whether this is the replication port. Its callers are nodes of other sites, which pass along their clients' identities.
    /// </summary>
    public bool IsForSites { get; init; }

    /// <summary>Whether calls on this port follow etcd's semantics; see <see cref="Call.HasEtcdRules"/>.</summary>
    public bool HasEtcdRules { get; init; }

    /// <summary>Validates OpenID Connect ID tokens. Null if OpenID Connect sign-in is disabled.</summary>
    public Issuers? IdTokens { get; init; }

    /// <summary>
    /// Refreshes the OpenID Connect issuer's signing keys if the call's token was signed with an unknown key. This is rare, so the task
    /// almost always completes immediately. Never throws.
    /// </summary>
    public Task PrepareAsync(ServerCallContext context) =>
        IdTokens is not null && GrpcCall.BearerTokenOf(HttpCall.Of(context).Request.Headers, this) is { } token
            ? IdTokens.PrepareAsync(token)
            : Task.CompletedTask;

    public GuardedMethod Method(IMethod method) => new(this, Guard.Statistics.Of(method));
}
