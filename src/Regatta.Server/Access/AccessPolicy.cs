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
/// <param name="Tokens">Maps the <see cref="StoredToken.Id"/> of each bearer token to the name of its owner.</param>
internal sealed partial record AccessPolicy(long Revision, ImmutableArray<AccessRule> Rules, FrozenDictionary<string, string> Tokens)
{
    public const string Listing = "list tables, nodes and sites";

    public static readonly ServerError NotReceived =
        new(ErrorKind.Unavailable,
            "this node cannot serve requests yet, because it has not received the access rules from the leader site; "
            + "try again shortly, or use another site");

    /// <summary>The catalogue's epoch when this policy was read.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>
    /// Describes the rules and tokens that a former leader site revoked, but whose removal here would leave no administrator. They stay
    /// valid until an administrator decides whether to keep them.
    /// </summary>
    public ImmutableArray<string> PendingRevocations { get; init; } = [];

    public SiteInvitations Invitations { get; init; } = SiteInvitations.None;

    public CataloguePlace Place => new(Epoch, Revision);

    public static AccessPolicy Open { get; } = new(0, [], FrozenDictionary<string, string>.Empty);

    /// <summary>
    /// The policy of a new follower site until it receives the rules. Refuses access, because the real rules might forbid it.
    /// </summary>
    public static AccessPolicy Pending { get; } = Open with { Revision = -1 };

    public bool IsOpen => Rules.IsEmpty && this != Pending;

    /// <summary>Returns the error to report if the caller lacks the required access, or null if access is allowed.</summary>
    public ServerError? Objection(Caller caller, RequiredAccess access)
    {
        if (this == Pending)
            return NotReceived;
        if (access.IsOfSite && (ObjectionToKey(caller) ?? Invitations.Objection(caller)) is { } revoked)
            return revoked;
        if (IsOpen)
            return null;
        foreach (AccessRule rule in Rules)
        {
            if (rule.Concerns(caller) && rule.Allows(access))
                return null;
        }

        if (access.IsOfSite)
            return new ServerError(ErrorKind.PermissionDenied, caller.Problem ?? SiteLacks(caller, access.Right));
        return caller.IsKnown
            ? new ServerError(ErrorKind.RightMissing,
                $"{caller} may not {access}; an administrator can allow it with `regatta access grant`")
            : Unidentified(caller, access.ToString());
    }

    /// <summary>
    /// Returns an error if the caller is not allowed to list tables, nodes and sites, or null otherwise. Any authenticated caller is
    /// allowed. Anonymous callers are allowed if there are no rules, or if a rule grants some right to everybody. Rights that are meant for
    /// sites do not count.
    /// </summary>
    public ServerError? ObjectionToListing(Caller caller) => ObjectionToStranger(caller, Listing);

    /// <summary>Like <see cref="ObjectionToListing"/>, with the action that the error names.</summary>
    public ServerError? ObjectionToStranger(Caller caller, string action) => Rules.IsEmpty || caller.IsKnown
        || Rules.Any(static rule => rule.Who == AccessRule.Everybody && (rule.Rights & ~AccessRights.OfSites) != 0)
            ? null
            : Unidentified(caller, action);

    /// <summary>
    /// Admits an OpenID Connect user if a rule grants that user any right. An account alone must not give access, because Regatta's
    /// administrators do not control who has one at the identity provider.
    /// </summary>
    /// <returns>The given user if admitted. Otherwise, a <c>Caller</c> that holds the reason for the refusal.</returns>
    public Caller AdmitSignedIn(Caller user)
    {
        // Anyone can get a token for our audience from an issuer such as GitHub Actions, so only a rule for its name or group counts.
        bool needsOwnRule = SignInNames.IsOfNamedIssuer(user.Name);
        bool Admits(AccessRule rule) =>
            (rule.Rights & ~AccessRights.OfSites) != 0 && rule.Concerns(user) && !(needsOwnRule && rule.Who == AccessRule.Everybody);
        // While there are no rules, admit other users. Everybody has access then anyway. The user must keep their identity, because an
        // anonymous caller cannot add or restore the first rules.
        if (!user.IsKnown || (IsOpen && !needsOwnRule) || Rules.Any(Admits))
            return user;
        const int MostShown = 10;
        string groups = string.Join(", ", user.Groups.Take(MostShown).Select(static group => AccessRule.GroupPrefix + group));
        return Caller.Refused(
            $"you are signed in as {user} ({(groups.Length > 0 ? groups : "no groups")}{(user.Groups.Length > MostShown ? ", ..." : "")}), "
                + "but no access rule names you; an administrator can add one with `regatta access grant`");
    }

    /// <summary>
    /// Returns an error if the caller would not be an administrator under the new rules, or null otherwise. This keeps a mistyped name from
    /// locking everybody out.
    /// </summary>
    public static ServerError? LockOut(ImmutableArray<AccessRule> rules, Caller caller) =>
        rules.Any(rule => rule.IsFullAdmin && rule.Concerns(caller))
            ? null
            : new ServerError(
                ErrorKind.FailedPrecondition,
                caller.IsKnown
                    ? $"this change would lock {caller} out of the access rules: grant {caller} admin on '*' first, and let another "
                        + "administrator revoke it if you want to give it up"
                    : "this change would lock you out of the access rules: identify yourself with a client certificate or a token "
                        + "(`regatta access token create YOU`), and grant that name admin on '*' first");

    private static ServerError Unidentified(Caller caller, string purpose) => caller.Problem is { } problem
        ? new ServerError(ErrorKind.IdentityRefused, problem)
        : new ServerError(
            ErrorKind.IdentityMissing, $"authentication is required: identify yourself with a client certificate or a token to {purpose}");
}
