using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>The invitations of all sites at one revision of the catalogue. Immutable and thread-safe.</summary>
/// <param name="stored">With their keys in the catalogue.</param>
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
    /// Why a site's certificate does not count; null: it does. An invited name belongs to the keys that have redeemed its tokens, and not
    /// to a former site of that name, whichever CA has certified that one.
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
