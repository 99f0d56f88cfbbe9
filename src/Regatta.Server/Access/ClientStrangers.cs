using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>At the ports for clients, a stranger has no identity, while the rules give anonymous callers no right.</summary>
internal sealed class ClientStrangers(Authorizer access) : IStrangerCheck
{
    public bool IsStranger(Call call) => access.HasRules && !access.AllowsListing(call);

    public void AuthorizeLargeRequest(Call call) => access.AuthorizeIdentified(call, "send a large request");
}
