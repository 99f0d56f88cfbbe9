using System.Security.Cryptography.X509Certificates;
using System.Text;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites;

/// <summary>
/// Decides which sites are allowed to become the leader site. Also signs this node's announcements of a new epoch, and verifies those of
/// other nodes. Without TLS, sites have no identities, so every site is allowed to lead. Thread-safe.
/// </summary>
/// <param name="certificates">The certificates that this node uses for connections between sites.</param>
/// <param name="objection">
/// Returns an error if the access rules deny a site the right <c>promote</c>. Returns null if they grant it, or there are no rules.
/// </param>
internal sealed class PromotionRights(CertificateStore certificates, Func<Caller, ServerError?> objection)
{
    /// <summary>The identity that this node presents to other sites, or null if it does not use TLS.</summary>
    public Caller? Own => certificates.Current.Certificate is { } certificate ? Caller.OfSite(certificate) : null;

    /// <summary>Returns the reason why a site is not allowed to lead, or null if it is allowed.</summary>
    /// <param name="site">The site's identity, or null if the connection does not use TLS.</param>
    public ServerError? Objection(Caller? site) => site is null ? null : objection(site);

    public bool MayLead(SiteNodeRecord node) =>
        certificates.Current.Certificate is null || objection(new Caller(node.Who ?? "", [.. node.Groups ?? []])) is null;

    public void Sign(Meeting announcement)
    {
        (announcement.Signer, byte[] signature) = certificates.Current.Sign(Statement(announcement));
        announcement.Signature = ByteString.CopyFrom(signature);
    }

    /// <summary>
    /// Verifies the announcement of a new epoch, and returns the reason to reject it. Returns null if its signer has the right to lead, or
    /// if every site has that right.
    /// </summary>
    public string? Problem(Meeting announcement)
    {
        Certificates current = certificates.Current;
        if (current.Certificate is null || objection(Caller.Unknown) is null)
            return null;
        try
        {
            using X509Certificate2 signer =
                current.Verify(Statement(announcement), announcement.Signer, announcement.Signature.ToByteArray());
            return objection(Caller.OfSite(signer))?.Message;
        }
        catch (CertificateException e)
        {
            return e.Message;
        }
    }

    /// <summary>
    /// Returns the bytes to sign. The fixed first line ensures that they cannot be confused with anything else that the key signs.
    /// </summary>
    private static byte[] Statement(Meeting announcement) => Encoding.UTF8.GetBytes(string.Join(
        '\n',
        [
            "regatta site epoch 1", announcement.HistoryId.ToBase64(), $"{announcement.Epoch.Number}", announcement.Epoch.Site.ToBase64(),
            announcement.Epoch.By.ToBase64(), $"{announcement.Witnesses?.ToByteString().ToBase64()} {announcement.NeedsWitnesses}",
            .. announcement.LeaderAddresses.Select(Uri.EscapeDataString),
        ]));
}
