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

    private IEnumerable<(string Site, string KeyHash)> Keys =>
        _bySite.SelectMany(static site => site).Select(static one => (one.Record.Who, one.Record.KeyHash));

    public IEnumerable<InvitationRecord> Of(string site) => _bySite[site].Select(static one => one.Record);

    /// <summary>The changes that revoke a site's join tokens and the certificates that they have yielded.</summary>
    public IEnumerable<TxnOp> Revoke(string site) => _bySite[site].Select(static one => TableCatalogue.Delete(one.Key));

    /// <summary>
    /// Returns why a site's certificate is rejected, or null if it is accepted. Once a site name has been invited, only keys that redeemed
    /// its join tokens can use the name. A former site of that name is rejected, whichever CA certified it.
    /// </summary>
    /// <param name="site">See <see cref="Call.Site"/>.</param>
    public ServerError? Objection(Caller? site) => site is null || Admits(site)
        ? null
        : new ServerError(ErrorKind.PermissionDenied, $"the certificate of {site} was revoked, or is not known here yet; if this lasts, "
            + "start the node with a new token from `regatta site invite`");

    public bool AdmitsSameAs(SiteInvitations other) => Keys.ToHashSet().SetEquals(other.Keys);

    private bool Admits(Caller site) => site.JoinedKey is { } key
        ? _bySite[site.Name].Any(one => one.Record.KeyHash == key)
        : !site.IsServer || !site.Groups.Append(site.Name).Any(_bySite.Contains);
}
