using Grpc.Core;
using Regatta.Server;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// The settings that all calls on one listening port share: error handling, and whether it serves other sites or etcd's clients.
/// </summary>
/// <param name="StatusOf">Maps a server error to the gRPC status that this port's API (native or etcd) uses for it.</param>
internal sealed record Port(CallGuard Guard, Func<ServerError, Status> StatusOf)
{
    /// <summary>Runs before every call, and throws if the port does not accept it now. Null: it accepts all.</summary>
    public Action<Call>? Admit { get; init; }

    /// <summary>The port is for the nodes of other sites, which name the clients that they call for.</summary>
    public bool IsForSites { get; init; }

    /// <summary>See <see cref="Call.HasEtcdRules"/>.</summary>
    public bool HasEtcdRules { get; init; }

    /// <summary>Null: sign-in by OpenID Connect is off.</summary>
    public IdTokens? IdTokens { get; init; }

    /// <summary>Completes when the call's token can be checked: nearly always at once. Never throws.</summary>
    public Task PrepareAsync(ServerCallContext context) =>
        IdTokens is not null && GrpcCall.BearerTokenOf(HttpCall.Of(context).Request.Headers, this) is { } token
            ? IdTokens.PrepareAsync(token)
            : Task.CompletedTask;

    public GuardedMethod Method(IMethod method) => new(this, Guard.Statistics.Of(method));
}
