using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Leadership;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports what is wrong with access rules, tokens and sign-in. Thread-safe.</summary>
/// <param name="issuers">Null if OpenID Connect sign-in is disabled.</param>
internal sealed class AccessFindings(
    AccessPolicyCache policies, SiteLeadership leadership, TimeProvider time, OidcIssuerRegistry? issuers = null) : INodeFindingSource
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        string[] unadmitted = leadership.IsLeaderSite ? [.. policies.Policy.Invitations.SitesAwaitingAdmission] : [];
        if (unadmitted.Length > 0)
        {
            yield return HealthFindings.Of(
                Kind.NotAdmitted, $"joined sites wait to be admitted after a restore: {NameList.FormatNames(unadmitted)}");
        }

        foreach (IssuerKeyCache issuer in issuers?.KeyCaches ?? [])
        {
            if (issuer.LastError is not { } error)
                continue;
            string effect = issuer.Current is null ? "nobody can sign in with it" : "tokens are checked with the keys fetched earlier";
            yield return HealthFindings.Of(Kind.Other, $"the keys of {issuer.OptionName} cannot be updated, so {effect}", error);
        }
    }

    /// <summary>Show these only to callers who can read all tables.</summary>
    public IEnumerable<string> PendingRevocationWarnings() => policies.Policy.RevocationsDeferredForLockout.Select(static record =>
        $"{record} was revoked at a former leader site, but is still valid here, because no administrator would remain without it; "
            + "add an administrator and revoke it again, or grant it again to keep it");

    /// <param name="owner">Whose tokens to include, or null for all.</param>
    public IEnumerable<string> TokenExpiryWarnings(string? owner)
    {
        string[] tokens =
        [
            .. policies.Policy.ExpiringTokens(time.GetUtcNow())
                .Where(token => owner is null || token.Owner.Name == owner)
                .Select(static token => $"{token.Owner} at {token.ExpiresAt:u}"),
        ];
        if (tokens.Length == 0)
            return [];
        return [$"tokens expire soon: {NameList.FormatNames(tokens)}; create new ones with `regatta access token create`"];
    }
}
