using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>At the client ports, a caller is unauthenticated if it has no identity and anonymous callers have no right.</summary>
internal sealed class ClientAuthenticationCheck(Authorizer access) : IAuthenticationCheck
{
    public bool IsUnauthenticated(Call call) => access.IsAccessControlEnabled && !access.AllowsListing(call);

    public void AuthorizeLargeRequest(Call call) => access.AuthorizeIdentified(call, "send a large request");
}
