using Google.Protobuf;
using Regatta.Core;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Membership;

/// <summary>The access rules with which <c>regatta site init --admin</c> starts a site.</summary>
/// <remarks>
/// They do not write <see cref="AccessRecords.RulesVersionKey"/>, as every later change does. So a restore can tell that nobody has
/// changed them, and replace them.
/// </remarks>
internal sealed class FirstAccessRules(PromotionRights rights, ServerOptions options, TimeProvider time)
{
    /// <returns>Why the request's administrator is invalid, or null.</returns>
    public static string? Validate(SiteInitRequest request)
    {
        string name = request.Admin;
        if (name == AccessRule.Everybody || !UntrustedText.IsSafeName(name))
            return "the administrator must be one identity or group:NAME";
        bool canOwnToken = !name.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal) && !OidcIdentityNames.IsReserved(name);
        if (request.TokenHash.Length > 0 && !canOwnToken)
            return "a token cannot belong to a group, or to a user who signs in";
        return RuleFor(name, AccessRights.Admin).Validate();
    }

    /// <summary>Any number of nodes may propose this, at any time. It does nothing once the catalogue has had rules.</summary>
    public TxnCommand CreateCommand(SiteInitRequest request)
    {
        AccessRule admin = RuleFor(request.Admin, AccessRights.Admin);
        List<TxnOp> changes = [];
        if (FindOwnSiteRule() is not { } site)
            changes.Add(AccessRecords.PutOp(admin));
        else if (site.Principal == admin.Principal)
            changes.Add(AccessRecords.PutOp(admin with { Rights = admin.Rights | site.Rights }));
        else
            changes.AddRange(AccessRecords.PutOp(admin), AccessRecords.PutOp(site));
        if (request.TokenHash.Length > 0)
        {
            byte[] token = AccessRecords.EncodeToken(request.Admin, time.GetUtcNow());
            changes.Add(new TxnOp.Put(AccessRecords.TokenKey(request.TokenHash), token, WantPrevious: false));
        }

        return new TxnCommand([Absent(AccessRecords.RulesVersionKey), Absent(AccessRecords.RuleKey(admin))], [.. changes], []);
    }

    private static Compare Absent(byte[] key) => TableCatalogue.ModRevisionEquals(key, 0);

    private static AccessRule RuleFor(string principal, AccessRights granted) =>
        new(principal, AccessRule.AllTables, ByteString.Empty, granted);

    // `regatta site recover` needs this right, and nobody can grant it after the site has lost its majority.
    private AccessRule? FindOwnSiteRule()
    {
        if (rights.LocalIdentity is not { } node)
            return null;
        string principal = node.Groups.Contains(options.ClusterName) ? AccessRule.GroupPrefix + options.ClusterName : node.Name;
        AccessRule rule = RuleFor(principal, AccessRights.Promote);
        return principal != AccessRule.Everybody && rule.Validate() is null ? rule : null;
    }
}
