using System.Collections.Immutable;
using System.Text;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using static Regatta.Server.NameList;
using AccessCopy = Regatta.Protocol.V1Ext.AccessCopy;

namespace Regatta.Server.Access;

/// <summary>The access records of a backup, as a restore installs them. No invitation among them admits anybody. Immutable.</summary>
internal sealed record RestoredAccessRecords(
    ImmutableArray<AccessRule> Rules, ImmutableArray<Placement> Placements, SiteInvitations Invitations)
{
    public ImmutableHashSet<string> RevokedKeyHashes { get; private init; } = [];

    /// <exception cref="ServerException">A record is invalid.</exception>
    public static RestoredAccessRecords Read(AccessCopy copy)
    {
        try
        {
            return new RestoredAccessRecords(
                [.. copy.Rules.Where(static json => !AccessRecords.IsPlacement(json) && !AccessRecords.IsRevokedKey(json))
                    .Select(ReadRule)],
                [.. copy.Rules.Where(AccessRecords.IsPlacement).Concat(copy.Placements).Select(ReadPlacement)],
                new SiteInvitations(copy.Invitations.Select(static entry => ReadInvitation(entry.Key, entry.Value))))
            {
                RevokedKeyHashes = [.. copy.Rules.Where(AccessRecords.IsRevokedKey)
                    .Select(static json => AccessRecords.DecodeRevokedKey(Encoding.UTF8.GetBytes(json)))],
            };
        }
        catch (InvalidDataException e)
        {
            string message = $"cannot restore the backup's access rules, because one is invalid: {e.Message.TrimEnd('.')}; "
                + "to skip the rules, restore with --without-access-rules";
            throw ServerError.Invalid(message).ToException();
        }
    }

    public IEnumerable<TxnOp> SiteChanges(AccessPolicy current) =>
    [
        .. FindSitesInheritingRights(current).SelectMany(current.Invitations.Revoke),
        .. Placements.Select(limit => AccessRecords.PutOp(KeepForgotten(limit, current))),
        .. Invitations.All.Where(entry => !current.IsSiteForgotten(entry.Record.Who))
            .Select(static entry => new TxnOp.Put(entry.Key, AccessRecords.Encode(entry.Record), WantPrevious: false)),
    ];

    /// <summary>Tells the operator what becomes of the sites, if the records are installed or if the site keeps its own.</summary>
    public IEnumerable<string> GetWarnings(AccessPolicy current, bool isInstalled)
    {
        string[] joinedSites = [.. Invitations.SitesAwaitingAdmission.Where(site => !current.IsSiteForgotten(site))];
        if (!isInstalled)
        {
            if (joinedSites.Except(current.Invitations.Sites).ToArray() is [_, ..] unknown)
                yield return $"this site keeps its own access settings, so these sites and their limits are not restored: "
                    + $"{FormatNames(unknown)}";
            yield break;
        }

        if (FindSitesInheritingRights(current).ToArray() is [_, ..] revoked)
            yield return $"this site's join tokens for {FormatNames(revoked)} are revoked, because the backup uses these names";
        if (current.PlacementsBySitePattern.Keys.Where(sites => !current.IsSiteForgotten(sites))
            .Except(Placements.Select(static limit => limit.SitePattern)).Order(StringComparer.Ordinal).ToArray() is [_, ..] kept)
            yield return $"this site keeps its own site-tables limits for {FormatNames(kept)}, which can override those of the backup";
        if (joinedSites.Length > 0)
            yield return $"joined sites stay refused until you run `regatta site invite NAME --admit`: {FormatNames(joinedSites)}";
    }

    /// <summary>The invited sites that would inherit a name's rights. While there were no rules, anybody could invite any name.</summary>
    private IEnumerable<string> FindSitesInheritingRights(AccessPolicy current) => current.Invitations.Sites.Where(site =>
        Invitations.ForSite(site).Any()
            || Rules.Any(rule => rule.Principal != AccessRule.Everybody && rule.AppliesTo(Caller.FromSiteName(site))));

    private static AccessRule ReadRule(string json)
    {
        AccessRule rule = AccessRecords.DecodeRule(Encoding.UTF8.GetBytes(json));
        if (rule.Validate() is { } problem)
            throw new InvalidDataException(problem);
        return rule;
    }

    private static Placement KeepForgotten(Placement restored, AccessPolicy current)
    {
        if (current.IsSiteForgotten(restored.SitePattern) && !restored.IsSiteForgotten)
            return restored with { TablePatterns = [], FormerTables = restored.TablePatterns };
        return restored;
    }

    private static Placement ReadPlacement(string json)
    {
        Placement placement = AccessRecords.DecodePlacement(Encoding.UTF8.GetBytes(json));
        if (placement is not { SitePattern.Length: > 0, TablePatterns.IsDefault: false })
            throw new InvalidDataException("a table limit is incomplete");
        return placement;
    }

    private static (byte[] Key, InvitationRecord Record) ReadInvitation(string secretHash, string json)
    {
        byte[] key = AccessRecords.InvitationKey(secretHash);
        if (AccessRecords.Decode(key, Encoding.UTF8.GetBytes(json))
            is InvitationRecord { Who.Length: > 0, Hosts: not null, Upstream: not null, KeyHash: not null } record)
            return (key, record.AsRestored());
        throw new InvalidDataException("the record of a join token is incomplete");
    }
}
