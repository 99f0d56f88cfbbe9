using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>At the client ports, a caller is unauthenticated if it has no identity and anonymous callers have no right.</summary>
internal sealed class ClientAuthenticationCheck(Authorizer access) : IAuthenticationCheck
{
    private static readonly string[] AdministrationServices =
        ["Access", "Backup", "Cluster", "Maintenance", "Quotas", "Releases", "Site", "Tables"];

    public bool IsUnauthenticated(Call call) => access.IsAccessControlEnabled && !access.AllowsListing(call);

    public Caller Identify(Call call) => access.GetCaller(call);

    /// <summary>Without rules everybody is an administrator, so only the method tells. No watch may take a reserved connection.</summary>
    public bool MayUseReservedConnection(Call call, bool isStream)
    {
        if (!access.Allows(call, RequiredAccess.SiteAdmin))
            return false;
        if (access.IsAccessControlEnabled && !isStream)
            return true;
        return AdministrationServices.Contains(call.MethodName.Split('.')[0]);
    }

    public void AuthorizeLargeRequest(Call call) => access.AuthorizeIdentified(call, "send a large request");
}
