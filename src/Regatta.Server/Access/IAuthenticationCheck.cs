using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>
/// Recognizes strangers without reading their requests. A stranger may call only the few methods of a port that are open to everybody.
/// </summary>
internal interface IAuthenticationCheck
{
    bool IsUnauthenticated(Call call);

    /// <summary>Authorizes a request that is larger than the open methods need. A refusal is recorded in the audit log.</summary>
    /// <exception cref="ServerException">The caller is a stranger.</exception>
    void AuthorizeLargeRequest(Call call);
}
