using System.Buffers.Text;
using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using InviteRequest = Regatta.Protocol.V1Ext.InviteRequest;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// Creates join tokens. A new site's tokens, rights and allowed tables are written in one transaction, so a token is never valid before the
/// site's restrictions apply. Thread-safe.
/// </summary>
/// <remarks>See docs/design/security.md#join-tokens.</remarks>
internal sealed class SiteInviter(
    TableCatalogue catalogue, AccessWriter rules, Authorizer access, JoinCertificateIssuer authority, SiteLeadership leadership,
    NodeAdminClient nodes, SiteHealthQueries reports, PromotionRights rights, CallDeadlinePool deadlines, TimeProvider time)
{
    private const int SecretBytes = 32;
    private const int MaxInvitedNodes = 5;
    private const int MaxAddresses = 32;

    // The longest common name that X.509 allows.
    private const int MaxNameLength = 64;

    public static readonly TimeSpan MaxTokenTtl = TimeSpan.FromDays(1);

    private static readonly ServerError NoRulesError = ServerError.FailedPrecondition(
        "cannot invite a site while there are no access rules, because it could write all tables and become the leader site: "
            + "first run `regatta access grant YOU '*' admin`, and give your applications their rights");

    /// <summary>Works only at the leader site.</summary>
    /// <returns>One join token for each node listed in the request.</returns>
    public async Task<string[]> InviteAsync(Call call, InviteRequest request)
    {
        access.AuthorizeAccessChange(call, $"{request.Site.Abbreviate()} with {request.Nodes.Count} nodes");
        access.CheckTablesToken(call);
        access.ThrowIfOutlivesCaller(call, expiresAt: null, "the certificate of an invited site");
        if (Validate(request) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        if (!leadership.IsLeaderSite)
            throw ServerError.FailedPrecondition(
                "this node is not at the leader site, and only the leader site can invite sites: "
                    + "use a node of the leader site").ToException();
        call.AuditDetail = request.ToString();
        using CallDeadline deadline = deadlines.Start(call);
        JoinToken template = new()
        {
            Site = request.Site,
            HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
            Issuers = { await nodes.GetReplicationUrlsAsync(deadline.Token) },
            Authority = authority.GetRootCertificateToPin(),
        };
        if (template.Issuers.Count == 0 || !template.Issuers.All(IsSiteAddress))
            throw ServerError.FailedPrecondition(
                $"cannot invite a site, because a node of the leader site does not advertise a valid {UrlScheme}:// replication address: "
                    + $"set replication.advertise-address to {UrlScheme}://HOST:PORT on each node of the leader site").ToException();
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        string[] upstream = request.Upstream.Count > 0 ? [.. request.Upstream] : FindPreviousUpstream(request) ?? [.. template.Issuers];
        template.Issuers.AddRange([.. upstream.Except(template.Issuers).Where(IsLocalLoadBalancer)]);
        bool hasReported = (await reports.ListAsync(deadline.Token)).Sites.Any(site => site.Name == request.Site);
        JoinToken[] tokens = [.. request.Nodes.Select(_ => new JoinToken(template) { Secret = NewSecret() })];
        await rules.ChangeAsync(CreateOps, call);
        return [.. tokens.Select(JoinTokenText.Format)];

        TxnOp[] CreateOps(AccessPolicy policy)
        {
            if (ValidateName(request, policy, hasReported) is { } error)
                throw error.ToException();
            if (request.Add)
                return [.. CreateInvitationOps(request, upstream, tokens)];
            if (policy.IsUnrestricted && authority.UsesTls)
                throw NoRulesError.ToException();
            return [.. CreateSiteOps(request, policy), .. CreateInvitationOps(request, upstream, tokens)];
        }
    }

    private string UrlScheme => authority.UsesTls ? Uri.UriSchemeHttps : Uri.UriSchemeHttp;

    private static string NewSecret() => Base64Url.EncodeToString(RandomNumberGenerator.GetBytes(SecretBytes));

    private bool IsSiteAddress(string text) => SiteAddress.TryParse(text, out Uri? address) && address.Scheme == UrlScheme;

    private string[]? FindPreviousUpstream(InviteRequest request)
    {
        if (!request.Add)
            return null;
        SiteInvitations invitations = catalogue.Read(AccessRecords.Read).Invitations;
        return invitations.ForSite(request.Site).MaxBy(static invitation => invitation.Expires)?.Upstream;
    }

    /// <summary>Whether an upstream is another way to this site. A relay must not see the secret of an unused token.</summary>
    private bool IsLocalLoadBalancer(string upstream)
    {
        Uri address = new(upstream);
        return authority.CertificateMatchesHost(address.IdnHost)
            && !catalogue.ReadNodesOfAllSites().Any(node => new Uri(node.Address) == address);
    }

    private string? Validate(InviteRequest request)
    {
        if (request.Site is { Length: > MaxNameLength } or ServerOptions.DefaultClusterName || TableName.Validate(request.Site) is not null)
            return $"a site's name must be 1 to {MaxNameLength} letters, digits, '.', '_' and '-', begin with a letter or digit, "
                + $"and not be '{ServerOptions.DefaultClusterName}'";
        if (request.Nodes.Count is 0 or > MaxInvitedNodes || request.Nodes.Any(static node =>
            node.Hosts.Count is 0 or > MaxAddresses || node.Hosts.Any(static host => Uri.CheckHostName(host) == UriHostNameType.Unknown)))
            return $"nodes must be 1 to {MaxInvitedNodes} host names or addresses, without ports or wildcards";
        if (request.Upstream.Count > MaxAddresses || !request.Upstream.All(IsSiteAddress))
            return $"upstream must be up to {MaxAddresses} replication addresses, as {UrlScheme}://HOST:PORT";
        if (request.TtlMs == 0 || request.TtlMs > MaxTokenTtl.TotalMilliseconds)
            return "ttl must be from 1ms to 24h";
        if (request.Add && (request.Forward || request.Tables.Count > 0))
            return "--add cannot set tables or rights, because an added node has the tables and rights of its site: change them with "
                + "`regatta limit set` and `regatta access grant`";
        return request.Tables.Count > 0 ? new Placement(request.Site, [.. request.Tables]).Validate() : null;
    }

    /// <param name="hasReported">Whether a site with the requested name already appears in the list of sites.</param>
    private ServerError? ValidateName(InviteRequest request, AccessPolicy policy, bool hasReported)
    {
        string name = request.Site;
        InvitationRecord[] invitations = [.. policy.Invitations.ForSite(name)];
        if (request.Add)
        {
            if (invitations.Length > 0)
                return null;
            return ServerError.NotFound(
                $"--add works only for invited sites, and '{name}' has not been invited; check the name, or omit --add for a new site");
        }

        if (invitations.Any(static record => record.IsRestoredAndUnadmitted))
            return new ServerError(
                ErrorKind.AlreadyExists, $"{SiteInvitations.NotAdmittedMessage(name)}. For a node without its key, use --add");
        if (invitations.Any(static record => record.KeyHash.Length > 0))
            return new ServerError(ErrorKind.AlreadyExists,
                $"the site '{name}' has already joined: use --add to add a node to it. "
                    + $"To replace the whole site, run `regatta site forget {name}` first");
        if (invitations.Length == 0 && ((hasReported && !policy.IsSiteForgotten(name)) || NamesInUse(policy).Contains(name)))
        {
            return new ServerError(ErrorKind.AlreadyExists,
                $"the name '{name}' is taken (sites, identities and groups share one namespace): "
                    + $"choose another name. To reuse the name of a site that no longer exists, run `regatta site forget {name}` first");
        }

        return null;
    }

    /// <summary>
    /// Lists the identity and group names that are already in use. A new site must not take one, or it would inherit that name's rights.
    /// </summary>
    private IEnumerable<string?> NamesInUse(AccessPolicy policy) =>
    [
        .. policy.Rules.Select(static rule => rule.Principal.Replace(AccessRule.GroupPrefix, "", StringComparison.Ordinal)),
        .. policy.OwnersByTokenId.Values,
        .. catalogue.AllSiteNodes().SelectMany(static node => (string?[])[node.SiteName, node.Who, .. node.Groups ?? []]),
        .. rights.LocalIdentity is { } identity ? identity.Groups.Add(identity.Name) : [],
    ];

    private IEnumerable<TxnOp> CreateSiteOps(InviteRequest request, AccessPolicy policy)
    {
        foreach (TxnOp revocation in policy.Invitations.Revoke(request.Site))
            yield return revocation;
        if (request.Tables.Count > 0)
            yield return AccessRecords.PutOp(new Placement(request.Site, [.. request.Tables]));
        else if (policy.PlacementsBySitePattern.GetValueOrDefault(request.Site)?.FormerTables is { } former
            && !former.Contains(AccessRule.AllTables))
            yield return AccessRecords.PutOp(new Placement(request.Site, former));
        else if (policy.IsSiteForgotten(request.Site))
            yield return TableCatalogue.Delete(AccessRecords.PlacementKey(request.Site));
        // Without TLS, the site has no identity for a rule to name.
        if (!authority.UsesTls)
            yield break;
        AccessRule rule = new(
            AccessRule.GroupPrefix + request.Site, AccessRule.AllTables, ByteString.Empty,
            AccessRights.Follow | (request.Forward ? AccessRights.Forward : AccessRights.None));
        yield return new TxnOp.Put(AccessRecords.RuleKey(rule), AccessRecords.Encode(rule), WantPrevious: false);
    }

    private IEnumerable<TxnOp> CreateInvitationOps(InviteRequest request, string[] upstream, JoinToken[] tokens)
    {
        DateTimeOffset expires = time.GetUtcNow().AddMilliseconds(request.TtlMs);
        return request.Nodes.Zip(tokens, (node, token) => new TxnOp.Put(
            AccessRecords.InvitationKey(AccessRecords.HashToken(token.Secret)),
            AccessRecords.Encode(new InvitationRecord(
                AccessRecords.CurrentFormat, request.Site, [.. node.Hosts], upstream, expires, catalogue.RecoveryRevision, KeyHash: "")),
            WantPrevious: false));
    }
}
