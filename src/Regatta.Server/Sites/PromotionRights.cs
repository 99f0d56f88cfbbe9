using System.Security.Cryptography.X509Certificates;
using System.Text;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites;

/// <summary>
/// Decides which sites may lead. Signs this node's announcements of an epoch, and checks those of other nodes. Without TLS sites have no
/// identities, and every site may lead. Thread-safe.
/// </summary>
/// <param name="certificates">Of this node, for other sites.</param>
/// <param name="objection">Why the access rules do not give a site the right <c>promote</c>; null: they do, or there are none.</param>
internal sealed class PromotionRights(CertificateStore certificates, Func<Caller, ServerError?> objection)
{
    /// <summary>The identity of this node towards other sites; null: it has no TLS.</summary>
    public Caller? Own => certificates.Current.Certificate is { } certificate ? Caller.OfSite(certificate) : null;

    /// <summary>Why a site may not lead; null: it may.</summary>
    /// <param name="site">Null: the connection has no TLS.</param>
    public ServerError? Objection(Caller? site) => site is null ? null : objection(site);

    public bool MayLead(SiteNodeRecord node) =>
        certificates.Current.Certificate is null || objection(new Caller(node.Who ?? "", [.. node.Groups ?? []])) is null;

    public void Sign(Meeting announcement)
    {
        (announcement.Signer, byte[] signature) = certificates.Current.Sign(Statement(announcement));
        announcement.Signature = ByteString.CopyFrom(signature);
    }

    /// <summary>Why an announcement must not be believed; null: a site that may lead has signed it, or every site may lead.</summary>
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

    /// <summary>The signed bytes. The first line keeps them apart from all else that the key signs.</summary>
    private static byte[] Statement(Meeting announcement) => Encoding.UTF8.GetBytes(string.Join(
        '\n',
        [
            "regatta site epoch 1", announcement.HistoryId.ToBase64(), $"{announcement.Epoch.Number}", announcement.Epoch.Site.ToBase64(),
            announcement.Epoch.By.ToBase64(), $"{announcement.Witnesses?.ToByteString().ToBase64()} {announcement.NeedsWitnesses}",
            .. announcement.LeaderAddresses.Select(Uri.EscapeDataString),
        ]));
}
