using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Sites.LeaderSite;

namespace Regatta.Server.Sites.Joining;

/// <summary>
/// Checks every call at the replication port before its method runs. A node that redeems join tokens cannot demand a certificate in the
/// TLS handshake, so this class demands it for all other methods. Thread-safe.
/// </summary>
/// <param name="needsCertificate">The option <c>replication.client-cert-auth</c>.</param>
internal sealed class SiteAdmission(Authorizer access, bool needsCertificate)
{
    /// <exception cref="ServerException">The caller may not use the port.</exception>
    public void Admit(Call call)
    {
        if (call.Method == TokenRedemption.Method)
            return;
        if (needsCertificate && ReferenceEquals(call.Site, Caller.UncertifiedSite))
            throw new ServerException(ErrorKind.PermissionDenied, Caller.UncertifiedSite.Problem!);
        if (call.Method != FollowerRequests.GossipMethod)
            access.AdmitSite(call);
    }
}
