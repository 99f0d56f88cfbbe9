using System.Security.Cryptography.X509Certificates;
using System.Text;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>
/// Decides which sites are allowed to become the leader site. Also signs this node's announcements of a new epoch, and verifies those of
/// other nodes. Without TLS, sites have no identities, so every site is allowed to lead. Thread-safe.
/// </summary>
/// <param name="certificates">The certificates that this node uses for connections between sites.</param>
/// <param name="checkRight">
/// Returns an error if the access rules deny a site the right <c>promote</c>. Returns null if they grant it, or there are no rules.
/// </param>
internal sealed class PromotionRights(CertificateStore certificates, Func<Caller, ServerError?> checkRight)
{
    /// <summary>The identity that this node presents to other sites, or null if it does not use TLS.</summary>
    public Caller? LocalIdentity => certificates.Current.Certificate is { } certificate ? Caller.FromSiteCertificate(certificate) : null;

    /// <summary>Returns the reason why a site is not allowed to lead, or null if it is allowed.</summary>
    /// <param name="site">The site's identity, or null if the connection does not use TLS.</param>
    public ServerError? CheckPromoteRight(Caller? site) => site is null ? null : checkRight(site);

    public bool MayLead(SiteNodeRecord node) => certificates.Current.Certificate is null || checkRight(node.ProvenIdentity) is null;

    /// <summary>Signs this node's description, so that the leader site need not take a relay's word for it.</summary>
    public Meeting SignRegistration(Meeting message)
    {
        (string signer, byte[] signature) = certificates.Current.Sign(RegistrationPayload(message));
        return new Meeting(message) { NodeSigner = signer, NodeSignature = ByteString.CopyFrom(signature) };
    }

    /// <summary>Returns the name of a relay that could have forged a registration, or null if none could.</summary>
    /// <param name="path">
    /// See <see cref="Call.ForwardingPath"/>. A relay can invent all sites before it, so the last untrusted one counts.
    /// </param>
    public string? FindUntrustedRelay(Meeting message, IReadOnlyList<Caller> path)
    {
        // Without rules every relay may lead. That proves nothing for the time when there are rules.
        if (path.Skip(1).LastOrDefault(site => checkRight(site) is not null || checkRight(Caller.Anonymous) is null) is not { } relay)
            return null;
        try
        {
            using X509Certificate2 certificate =
                certificates.Current.Verify(RegistrationPayload(message), message.NodeSigner, message.NodeSignature.ToByteArray());
            Caller signer = Caller.FromSiteCertificate(certificate);
            return signer.IsAuthenticated && signer.Name == path[0].Name && signer.Groups.SequenceEqual(path[0].Groups) ? null : relay.Name;
        }
        catch (CertificateException)
        {
            return relay.Name;
        }
    }

    public void Sign(Meeting announcement)
    {
        (announcement.Signer, byte[] signature) = certificates.Current.Sign(AnnouncementPayload(announcement));
        announcement.Signature = ByteString.CopyFrom(signature);
    }

    /// <summary>
    /// Verifies the announcement of a new epoch, and returns the reason to reject it. Returns null if its signer has the right to lead, or
    /// if every site has that right.
    /// </summary>
    public string? VerifyAnnouncement(Meeting announcement)
    {
        Certificates current = certificates.Current;
        if (current.Certificate is null || checkRight(Caller.Anonymous) is null)
            return null;
        try
        {
            using X509Certificate2 signer =
                current.Verify(AnnouncementPayload(announcement), announcement.Signer, announcement.Signature.ToByteArray());
            return checkRight(Caller.FromSiteCertificate(signer))?.Message;
        }
        catch (CertificateException e)
        {
            return e.Message;
        }
    }

    private static byte[] RegistrationPayload(Meeting message) => Encoding.UTF8.GetBytes(string.Join(
        '\n', "regatta site node 1", message.HistoryId.ToBase64(), message.Node.Site.ToBase64(), $"{message.Node.NodeId}",
        Uri.EscapeDataString(message.Node.SiteName), Uri.EscapeDataString(message.Node.Address)));

    /// <summary>The fixed first line ensures that these bytes cannot be confused with anything else that the key signs.</summary>
    private static byte[] AnnouncementPayload(Meeting announcement) => Encoding.UTF8.GetBytes(string.Join(
        '\n',
        [
            "regatta site epoch 1", announcement.HistoryId.ToBase64(), $"{announcement.Epoch.Number}", announcement.Epoch.Site.ToBase64(),
            announcement.Epoch.By.ToBase64(), $"{announcement.Witnesses?.ToByteString().ToBase64()} {announcement.NeedsWitnesses}",
            .. announcement.LeaderAddresses.Select(Uri.EscapeDataString),
        ]));
}
