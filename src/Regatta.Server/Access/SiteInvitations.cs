using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>The invitations (join token records) of all sites at one revision of the catalogue. Immutable and thread-safe.</summary>
/// <param name="stored">The invitation records, each with its catalogue key.</param>
internal sealed class SiteInvitations(IEnumerable<(byte[] Key, InvitationRecord Record)> stored)
{
    private readonly ILookup<string, (byte[] Key, InvitationRecord Record)> _bySite = stored.ToLookup(static one => one.Record.Who);

    public static SiteInvitations None { get; } = new([]);

    public IEnumerable<(byte[] Key, InvitationRecord Record)> All => _bySite.SelectMany(static site => site);

    public IEnumerable<string> Sites => _bySite.Select(static site => site.Key).Order(StringComparer.Ordinal);

    /// <summary>The sites with a key that <see cref="InvitationRecord.AwaitsAdmission"/>.</summary>
    public IEnumerable<string> Waiting => field ??= [.. Sites.Where(site => Of(site).Any(static record => record.AwaitsAdmission))];

    private IEnumerable<(string Site, string KeyHash)> Keys => All.Select(static one => (one.Record.Who, one.Record.KeyHash));

    public static string NotAdmitted(string site) => $"site '{site}' has not been admitted since the leader site was rebuilt from a "
        + $"backup; unless it was revoked after that backup, an administrator can run `regatta site invite {site} --admit`";

    public IEnumerable<InvitationRecord> Of(string site) => _bySite[site].Select(static one => one.Record);

    /// <summary>
    /// Returns the operations that delete a site's invitations from the catalogue. Applying them revokes the site's join tokens and the
    /// certificates issued for those tokens.
    /// </summary>
    public IEnumerable<TxnOp> Revoke(string site) => _bySite[site].Select(static one => TableCatalogue.Delete(one.Key));

    /// <summary>Returns the operations that make a site's restored keys valid again.</summary>
    public IEnumerable<TxnOp> Admit(string site) => _bySite[site].Where(static entry => entry.Record.AwaitsAdmission)
        .Select(static entry => new TxnOp.Put(entry.Key, AccessRecords.Encode(entry.Record.Admitted()), WantPrevious: false));

    /// <summary>
    /// Returns why a site's certificate is rejected, or null if it is accepted. Creating a join token reserves the site's name for
    /// certificates that were issued for its join tokens. Any other site certificate with that name is rejected, no matter which CA signed
    /// it.
    /// </summary>
    /// <param name="site">See <see cref="Call.Site"/>.</param>
    public ServerError? Objection(Caller? site) => site is null || Admits(site)
        ? null
        : Of(site.Name).Any(record => record.Admitted().KeyHash == site.JoinedKey)
        ? new ServerError(ErrorKind.PermissionDenied, NotAdmitted(site.Name))
        : new ServerError(
            ErrorKind.PermissionDenied,
            (site.JoinedKey is null
                ? $"the certificate of {site} was revoked when a join token was created for its site name; "
                : $"the certificate of {site} was revoked, or the node has just joined and its record has not been replicated yet; "
                    + "if the error persists, ")
            + "get a new join token with `regatta site invite` and restart that node with --join");

    public bool AdmitsSameAs(SiteInvitations other) => Keys.ToHashSet().SetEquals(other.Keys);

    private bool Admits(Caller site) => site.JoinedKey is { } key
        ? _bySite[site.Name].Any(one => one.Record.KeyHash == key)
        : !site.IsServer || !site.Groups.Append(site.Name).Any(_bySite.Contains);
}
