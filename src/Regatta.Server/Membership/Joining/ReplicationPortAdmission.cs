using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Promotions;
using Regatta.Server.Promotions.Gossip;

namespace Regatta.Server.Membership.Joining;

/// <summary>Checks every call to the replication port before it is handled. Thread-safe.</summary>
/// <remarks>
/// A joining node has no certificate yet, so the TLS handshake cannot require one. Instead, this class requires a certificate for every
/// call except the one that redeems a join token.
/// </remarks>
/// <param name="needsCertificate">The option <c>replication.client-cert-auth</c>.</param>
internal sealed class ReplicationPortAdmission(Authorizer access, bool needsCertificate) : IAuthenticationCheck
{
    /// <exception cref="ServerException">The caller is not allowed to use the replication port.</exception>
    public void Admit(Call call)
    {
        if (call.MethodName == JoinTokenRedemption.RpcMethod)
            return;
        RequireCertificate(call);
        if (call.MethodName is not (GossipRequestHandler.MethodName or InventoryRequestHandler.MethodName))
            access.AdmitSite(call);
    }

    public bool IsUnauthenticated(Call call) => LacksCertificate(call) || !access.CanSiteFollow(call);

    public Caller Identify(Call call) => call.CallingSite ?? Caller.Anonymous;

    public bool MayUseReservedConnection(Call call, bool isStream) => false;

    public void AuthorizeLargeRequest(Call call)
    {
        RequireCertificate(call);
        access.Authorize(call);
    }

    private bool LacksCertificate(Call call) => needsCertificate && ReferenceEquals(call.CallingSite, Caller.UncertifiedSite);

    private void RequireCertificate(Call call)
    {
        if (LacksCertificate(call))
            throw new ServerException(ErrorKind.PermissionDenied, Caller.UncertifiedSite.RefusalReason!);
    }
}
