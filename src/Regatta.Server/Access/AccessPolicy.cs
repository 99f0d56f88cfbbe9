using System.Collections.Frozen;
using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Access;

/// <summary>
/// The access rules and tokens at one revision; decides whether a caller has a right. While there are no rules, every client that can
/// connect may do everything. Immutable and thread-safe.
/// </summary>
/// <param name="OwnersByTokenId">Maps the <see cref="StoredToken.Id"/> of each bearer token to the name of its owner.</param>
internal sealed partial record AccessPolicy(
    long Revision, ImmutableArray<AccessRule> Rules, FrozenDictionary<string, string> OwnersByTokenId)
{
    public const string ListingActionText = "list tables, nodes and sites";

    public static readonly ServerError RulesNotReceivedError =
        new(ErrorKind.Unavailable,
            "this node cannot serve requests yet, because it has not received the access rules from the leader site; "
            + "try again shortly, or use another site");

    private readonly AccessRuleIndex _rules = new(Rules);

    /// <summary>All rules. To decide about one caller, use <see cref="RulesFor"/>.</summary>
    public ImmutableArray<AccessRule> Rules
    {
        get => _rules.All;
        init => _rules = new AccessRuleIndex(value);
    }

    /// <summary>The catalogue's epoch when this policy was read.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>
    /// Describes the rules and tokens that a former leader site revoked, but whose removal here would leave no administrator. They stay
    /// valid until an administrator decides whether to keep them.
    /// </summary>
    public ImmutableArray<string> RevocationsDeferredForLockout { get; init; } = [];

    public SiteInvitations Invitations { get; init; } = SiteInvitations.None;

    public CatalogueVersion Version => new(Epoch, Revision);

    public static AccessPolicy Unrestricted { get; } = new(0, [], FrozenDictionary<string, string>.Empty);

    /// <summary>
    /// The policy of a new follower site until it receives the rules. Refuses access, because the real rules might forbid it.
    /// </summary>
    public static AccessPolicy AwaitingRules { get; } = Unrestricted with { Revision = -1 };

    public bool IsUnrestricted => Rules.IsEmpty && this != AwaitingRules;

    /// <summary>The rules that apply to the caller. The cost does not depend on the number of other rules.</summary>
    public IEnumerable<AccessRule> RulesFor(Caller caller) => _rules.For(caller);

    public bool IsFullAdmin(Caller caller) => RulesFor(caller).Any(static rule => rule.IsFullAdmin);

    public ServerError? CheckAccess(Caller caller, RequiredAccess access)
    {
        if (this == AwaitingRules)
            return RulesNotReceivedError;
        if (access.AppliesToCallingSite && CheckSiteCertificate(caller) is { } revoked)
            return revoked;
        if (IsUnrestricted)
            return null;
        foreach (AccessRule rule in RulesFor(caller))
        {
            if (rule.Allows(access))
                return null;
        }

        if (access.AppliesToCallingSite)
            return new ServerError(ErrorKind.PermissionDenied, caller.RefusalReason ?? DescribeMissingRight(caller, access.Right));
        if (caller.IsAuthenticated)
        {
            return new ServerError(ErrorKind.RightMissing,
                $"{caller} may not {access}; an administrator can allow it with `regatta access grant`");
        }

        return UnauthenticatedError(caller, access.ToString());
    }

    /// <summary>
    /// Any authenticated caller is allowed. Anonymous callers are allowed if there are no rules, or if a rule grants some right to
    /// everybody. Rights that are meant for sites do not count.
    /// </summary>
    public ServerError? CheckListing(Caller caller) => CheckAuthenticated(caller, ListingActionText);

    public ServerError? CheckAuthenticated(Caller caller, string action)
    {
        if (Rules.IsEmpty || caller.IsAuthenticated
            || RulesFor(Caller.Anonymous)
                .Any(static rule => rule.Principal == AccessRule.Everybody && (rule.Rights & ~AccessRights.OfSites) != 0))
            return null;
        return UnauthenticatedError(caller, action);
    }

    /// <summary>
    /// Admits an OpenID Connect user if a rule grants that user any right. An account alone must not give access, because Regatta's
    /// administrators do not control who has one at the identity provider.
    /// </summary>
    /// <returns>The given user if admitted. Otherwise, a <c>Caller</c> that holds the reason for the refusal.</returns>
    public Caller AdmitSignedIn(Caller user)
    {
        // Anyone can get a token for our audience from an issuer such as GitHub Actions, so only a rule for its name or group counts.
        bool needsExplicitRule = OidcIdentityNames.IsFromNamedIssuer(user.Name);
        bool Admits(AccessRule rule) =>
            (rule.Rights & ~AccessRights.OfSites) != 0 && !(needsExplicitRule && rule.Principal == AccessRule.Everybody);
        // While there are no rules, admit other users. Everybody has access then anyway. The user must keep their identity, because an
        // anonymous caller cannot add or restore the first rules.
        if (!user.IsAuthenticated || (IsUnrestricted && !needsExplicitRule) || RulesFor(user).Any(Admits))
            return user;
        const int MaxGroupsShown = 10;
        string groups = string.Join(", ", user.Groups.Take(MaxGroupsShown).Select(static group => AccessRule.GroupPrefix + group));
        return Caller.Refused(
            $"you are signed in as {user} "
                + $"({(groups.Length > 0 ? groups : "no groups")}{(user.Groups.Length > MaxGroupsShown ? ", ..." : "")}), "
                + "but no access rule names you; an administrator can add one with `regatta access grant`");
    }

    /// <summary>Refuses rules under which the caller is no administrator, so that a mistyped name cannot lock everybody out.</summary>
    public static ServerError? CheckAdminLockout(ImmutableArray<AccessRule> rules, Caller caller)
    {
        if (rules.Any(rule => rule.IsFullAdmin && rule.AppliesTo(caller)))
            return null;
        if (caller.IsAuthenticated)
        {
            return ServerError.FailedPrecondition(
                $"this change would lock {caller} out of the access rules: grant {caller} admin on '*' first, and let another "
                    + "administrator revoke it if you want to give it up");
        }

        return ServerError.FailedPrecondition(
            "this change would lock you out of the access rules: identify yourself with a client certificate or a token "
                + "(`regatta access token create YOU`), and grant that name admin on '*' first");
    }

    private static ServerError UnauthenticatedError(Caller caller, string action)
    {
        if (caller.RefusalReason is { } problem)
            return new ServerError(ErrorKind.IdentityRefused, problem);
        return new ServerError(
            ErrorKind.IdentityMissing, $"authentication is required: identify yourself with a client certificate or a token to {action}");
    }
}
