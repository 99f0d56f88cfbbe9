using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>At the ports for clients, a stranger has no identity, while the rules give anonymous callers no right.</summary>
internal sealed class ClientAuthenticationCheck(Authorizer access) : IAuthenticationCheck
{
    public bool IsUnauthenticated(Call call) => access.HasRules && !access.AllowsListing(call);

    public void AuthorizeLargeRequest(Call call) => access.AuthorizeIdentified(call, "send a large request");
}
