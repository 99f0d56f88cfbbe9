using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>The invitations (join token records) of all sites at one revision of the catalogue. Immutable and thread-safe.</summary>
internal sealed class SiteInvitations(IEnumerable<(byte[] Key, InvitationRecord Record)> entries)
{
    private readonly ILookup<string, (byte[] Key, InvitationRecord Record)> _bySite = entries.ToLookup(static entry => entry.Record.Who);

    public static SiteInvitations None { get; } = new([]);

    public IEnumerable<(byte[] Key, InvitationRecord Record)> All => _bySite.SelectMany(static site => site);

    public IEnumerable<string> Sites => _bySite.Select(static site => site.Key).Order(StringComparer.Ordinal);

    public IEnumerable<string> SitesAwaitingAdmission =>
        field ??= [.. Sites.Where(site => ForSite(site).Any(static record => record.IsRestoredAndUnadmitted))];

    private IEnumerable<(string Site, string KeyHash)> KeyHashes => All.Select(static entry => (entry.Record.Who, entry.Record.KeyHash));

    public static string NotAdmittedMessage(string site) => $"site '{site}' has not been admitted since the leader site was rebuilt from a "
        + $"backup; unless it was revoked after that backup, an administrator can run `regatta site invite {site} --admit`";

    public IEnumerable<InvitationRecord> ForSite(string site) => _bySite[site].Select(static entry => entry.Record);

    /// <summary>Deleting a site's invitations revokes its join tokens and the certificates issued for them.</summary>
    public IEnumerable<TxnOp> Revoke(string site) => _bySite[site].Select(static entry => TableCatalogue.Delete(entry.Key));

    public IEnumerable<TxnOp> Admit(string site) => _bySite[site].Where(static entry => entry.Record.IsRestoredAndUnadmitted)
        .Select(static entry => new TxnOp.Put(entry.Key, AccessRecords.Encode(entry.Record.AsAdmittedAfterRestore()), WantPrevious: false));

    /// <summary>
    /// Creating a join token reserves the site's name for certificates that were issued for its join tokens. Any other site certificate
    /// with that name is rejected, no matter which CA signed it.
    /// </summary>
    /// <param name="site">See <see cref="Call.CallingSite"/>.</param>
    public ServerError? CheckCertificate(Caller? site)
    {
        if (site is null || Admits(site))
            return null;
        if (ForSite(site.Name).Any(record => record.AsAdmittedAfterRestore().KeyHash == site.JoinedKeyHash))
            return new ServerError(ErrorKind.PermissionDenied, NotAdmittedMessage(site.Name));
        const string Remedy = "get a new join token with `regatta site invite` and restart that node with --join";
        if (site.JoinedKeyHash is null)
        {
            return new ServerError(
                ErrorKind.PermissionDenied,
                $"the certificate of {site} was revoked when a join token was created for its site name; {Remedy}");
        }

        return new ServerError(
            ErrorKind.PermissionDenied,
            $"the certificate of {site} was revoked, or the node has just joined and its record has not been replicated yet; "
                + $"if the error persists, {Remedy}");
    }

    public bool AdmitsSameAs(SiteInvitations other) => KeyHashes.ToHashSet().SetEquals(other.KeyHashes);

    private bool Admits(Caller site)
    {
        if (site.JoinedKeyHash is { } key)
            return _bySite[site.Name].Any(entry => entry.Record.KeyHash == key);
        return !site.HasServerCertificate || !site.Groups.Append(site.Name).Any(_bySite.Contains);
    }
}
