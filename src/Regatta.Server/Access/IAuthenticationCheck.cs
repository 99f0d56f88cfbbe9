using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>Recognizes unauthenticated callers without reading their requests. They may call only a port's few open methods.</summary>
internal interface IAuthenticationCheck
{
    bool IsUnauthenticated(Call call);

    /// <summary>Authorizes a request that is larger than the open methods need. A refusal is recorded in the audit log.</summary>
    /// <exception cref="ServerException">The caller is unauthenticated.</exception>
    void AuthorizeLargeRequest(Call call);
}
