using Grpc.Core;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// The settings that all calls on one listening port share: error handling, and whether it serves other sites or etcd's clients.
/// </summary>
/// <param name="StatusOf">Maps a server error to the gRPC status that this port's API (native or etcd) uses for it.</param>
internal sealed record Port(CallGuard Guard, Func<ServerError, Status> StatusOf)
{
    /// <summary>Runs before every call, and throws unless the calling site may use the port. Null: for clients.</summary>
    public Action<Call>? AdmitSite { get; init; }

    /// <summary>The port is for the nodes of other sites, which name the clients that they call for.</summary>
    public bool IsForSites => AdmitSite is not null;

    /// <summary>See <see cref="Call.HasEtcdRules"/>.</summary>
    public bool HasEtcdRules { get; init; }

    public GuardedMethod Method(IMethod method) => new(this, Guard.Statistics.Of(method));
}
