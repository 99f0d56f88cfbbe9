using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>Recognizes unauthenticated callers without reading their requests. They may call only a port's few open methods.</summary>
internal interface IAuthenticationCheck
{
    bool IsUnauthenticated(Call call);

    /// <summary>Returns the identity of the client or site at the other end of the connection.</summary>
    Caller Identify(Call call);

    /// <summary>Whether the call may use one of the connections that are kept for administrators.</summary>
    bool MayUseReservedConnection(Call call, bool isStream);

    /// <summary>Authorizes a request that is larger than the open methods need. A refusal is recorded in the audit log.</summary>
    /// <exception cref="ServerException">The caller is unauthenticated.</exception>
    void AuthorizeLargeRequest(Call call);
}
