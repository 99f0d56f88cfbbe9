using System.Security.Cryptography;
using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Access;

/// <summary>
/// Decides whether the access rules allow a call, and records calls in the audit log. Every operation of the server asks here before it
/// does anything else. Thread-safe.
/// </summary>
/// <param name="audit">The audit log, or null if auditing is off.</param>
internal sealed partial class Authorizer(AccessPolicyCache policies, AuditLog? audit, ServerOptions options, TimeProvider time)
{
    // Compare hashes instead of tokens. Hashes all have the same length, so the time that a comparison takes reveals nothing about the
    // token.
    private readonly byte[]? _tablesTokenHash = options.TablesToken.Length > 0 ? Hash(options.TablesToken) : null;

    /// <inheritdoc cref="AccessPolicyCache.Changed"/>
    public WakeAllSignal PolicyChanged => policies.Changed;

    /// <summary>Whether access rules are in force. Also true at a new follower site that has not received the rules yet.</summary>
    public bool IsAccessControlEnabled => !policies.Policy.IsUnrestricted;

    private bool CanSkipChecks => audit is null && policies.Policy.AllowsAll;

    /// <summary>Returns the caller's identity, from its token or its certificate, even if no access rules exist.</summary>
    public Caller GetCaller(Call call) =>
        !call.IsFromSite && call.BearerToken is { } token ? policies.Identify(token) : policies.Identify(call.Identity);

    /// <summary>Returns the settings that a client needs to sign in, and the caller's current identity. Requires no rights.</summary>
    public Protocol.V1Ext.SignInInfo GetSignInInfo(Call call) => policies.GetSignInInfo(GetCaller(call));

    /// <summary>Returns the rules that apply to the caller. While there are no rules, everybody counts as an administrator.</summary>
    public IEnumerable<AccessRule> GetCallerRules(Call call)
    {
        AccessPolicy policy = policies.Policy;
        if (policy.IsUnrestricted)
            return [new AccessRule(AccessRule.Everybody, AccessRule.AllTables, ByteString.Empty, AccessRights.Admin)];
        return policy.RulesFor(GetCaller(call));
    }

    /// <summary>Checks a user name and password, for etcd's clients. The password must be one of that user's tokens.</summary>
    /// <exception cref="ServerException">The password is wrong. The refusal is recorded in the audit log.</exception>
    public void Authenticate(Call call, string name, string password)
    {
        if (policies.Policy == AccessPolicy.AwaitingRules)
            throw AccessPolicy.RulesNotReceivedError.ToException();
        if (name.Length > 0 && policies.Identify(password).Name == name)
            return;
        ServerError refusal = new(
            ErrorKind.WrongPassword,
            "wrong password or user name; the password must be a token of that user, created with `regatta access token create USER`");
        // Leave the user name out of the audit log, in case the user typed the password into that field.
        audit?.AddRefused(CreateAuditEntry(call, [], subject: null).WithError(refusal));
        throw refusal.ToException();
    }

    /// <summary>
    /// Authorizes a call on the replication port before its handler runs. This ensures that every such call requires the right
    /// <c>follow</c>, even if its handler checks nothing.
    /// </summary>
    /// <exception cref="ServerException">The calling site is not allowed to follow this site.</exception>
    public void AdmitSite(Call call)
    {
        Authorize(call);
        AuditAdmission(call);
    }

    /// <summary>Admits a node of the site that this site follows. It needs no right, because this site's data comes from there.</summary>
    /// <exception cref="ServerException">The node's certificate was revoked.</exception>
    public void AdmitLeaderSite(Call call)
    {
        if (call.CallingSite is { } site && policies.Policy.CheckSiteCertificate(site) is null)
            AuditAdmission(call);
        else
            AdmitSite(call);
    }

    public bool CanSiteFollow(Call call) =>
        call.CallingSite is not { } site || policies.Policy.CheckAccess(site, RequiredAccess.OfCallingSite(AccessRights.Follow)) is null;

    /// <summary>Authorizes a write. Allocates nothing while there are neither rules nor an audit log.</summary>
    public void Authorize(Call call, ByteString table, TableCommand command)
    {
        if (!CanSkipChecks && !call.IsPreauthorized)
            Authorize(call, RequiredAccess.For(table.DecodeName(), command));
    }

    /// <summary>Authorizes a read. Allocates nothing while there are neither rules nor an audit log.</summary>
    public void Authorize(Call call, ByteString table, Query query)
    {
        if (!CanSkipChecks && !call.IsPreauthorized)
            Authorize(call, RequiredAccess.For(table.DecodeName(), query));
    }

    /// <param name="required">
    /// The rights that the call needs. If empty, every client is allowed, but a site still needs the <c>follow</c> right.
    /// </param>
    /// <exception cref="ServerException">The rules do not allow the call.</exception>
    public void Authorize(Call call, params IEnumerable<RequiredAccess> required) => Authorize(call, required, subject: null);

    /// <summary>Allows any authenticated caller. For calls that reveal only metadata, such as table names, addresses or sizes.</summary>
    /// <exception cref="ServerException">The caller is anonymous, and the rules do not allow anonymous access.</exception>
    public void AuthorizeListing(Call call) => AuthorizeIdentified(call, AccessPolicy.ListingActionText);

    public void AuthorizeIdentified(Call call, string action)
    {
        if (policies.Policy.CheckAuthenticated(GetCaller(call), action) is not { } refusal)
            return;
        audit?.AddRefused(CreateAuditEntry(call, [], subject: null).WithError(refusal));
        throw refusal.ToException();
    }

    public bool AllowsListing(Call call) => policies.Policy.CheckListing(GetCaller(call)) is null;

    /// <summary>Like <see cref="AuthorizeListing"/>, but for an HTTP page. Returns the error, or null if access is allowed.</summary>
    /// <param name="certificateIdentity">The identity in the client's certificate.</param>
    public ServerError? CheckListing(string? token, Caller certificateIdentity) =>
        policies.Policy.CheckListing(token is null ? policies.Identify(certificateIdentity) : policies.Identify(token));

    /// <summary>Authorizes a call that creates or deletes a table, or its draft and rings.</summary>
    public void AuthorizeTableChange(Call call, string table)
    {
        Authorize(call, RequiredAccess.Admin(table));
        CheckTablesToken(call);
        if (!options.TablesEnabled)
            throw ServerError.FailedPrecondition(
                "creating and deleting tables is disabled on this node; use a node where tables.enabled is true").ToException();
    }

    public void AuthorizeQuotaChange(Call call, string subject) => Authorize(call, [RequiredAccess.SiteAdmin], subject);

    /// <summary>Authorizes a change that another site requests. Such calls are recorded in the audit log.</summary>
    /// <param name="subject">What the call changes, for the audit log.</param>
    public void AuthorizeChangeByRemoteSite(Call call, AccessRights right, string subject) =>
        Authorize(call, [RequiredAccess.OfCallingSite(right)], subject);

    /// <summary>
    /// Records in the audit log that a new node presented a join token, and throws if the token is invalid. The token alone authorizes the
    /// call, so no access rules are checked.
    /// </summary>
    /// <param name="subject">The node's site name and the hash of its public key, for the audit log.</param>
    /// <param name="refusal">The error to throw if the token is invalid, or null if it is valid.</param>
    /// <param name="isFirstUse">Whether the token is unused. That succeeds once per invitation, so it cannot flood the audit log.</param>
    public void AuthorizeJoin(Call call, string subject, ServerError? refusal, bool isFirstUse)
    {
        // Leave the caller's name empty, because a joining node authenticates only with its join token.
        AuditEntry entry = CreateAuditEntry(call, [], subject) with { Who = "" };
        call.AuditCallback = null;
        if (refusal is not null)
        {
            audit?.AddRefused(entry.WithError(refusal));
            throw refusal.ToException();
        }

        if (audit is null)
            return;
        call.AuditCallback = error =>
            audit.AddAsync(error is null ? entry : entry.WithError(error), waitForWrite: true, isTrusted: isFirstUse && error is null);
    }

    /// <returns>A callback to invoke before each reply. It throws if the access rules have changed and no longer allow the call.</returns>
    public Action AuthorizeStream(Call call, params IEnumerable<RequiredAccess> required)
    {
        AccessPolicy checkedPolicy = policies.Policy;
        Authorize(call, required);
        return () =>
        {
            AccessPolicy policy = policies.Policy;
            if (!ReferenceEquals(policy, checkedPolicy))
                Authorize(call, required);
            checkedPolicy = policy;
        };
    }

    public ServerError? CheckAndAudit(Call call, IEnumerable<RequiredAccess> required, string? subject = null)
    {
        AccessPolicy policy = policies.Policy;
        if (policy.AllowsAll && policy.Invitations.CheckCertificate(call.CallingSite) is null)
            return null;
        (Caller caller, Placement? placement) = (GetCaller(call), policy.FindPlacement(call));
        ServerError? refusal = (call.IsFromSite ? WithSiteRights(required) : required)
            .Select(access => AccessPolicy.CheckPlacement(placement, access) ?? CheckAccess(policy, call, caller, access))
            .FirstOrDefault(static error => error is not null);
        if (refusal is not null)
            audit?.AddRefused(CreateAuditEntry(call, required, subject).WithError(refusal));
        return refusal;
    }

    /// <summary>Returns whether the caller has the given access, without writing to the audit log.</summary>
    public bool Allows(Call call, RequiredAccess access) =>
        policies.Policy is not { AllowsAll: false } policy
        || (CheckAccess(policy, call, GetCaller(call), access) ?? AccessPolicy.CheckPlacement(policy.FindPlacement(call), access)) is null;

    /// <summary>Returns the widest range of a rule that contains the key and that <see cref="Allows"/> accepts, if any.</summary>
    public KeyRange? FindAllowedRange(Call call, AccessRights right, string table, ReadOnlyMemory<byte> key)
    {
        IEnumerable<ByteString> prefixes = policies.Policy.RulesFor(GetCaller(call))
            .Where(rule => rule.Allows(new RequiredAccess(right, table, KeyRange.Single(key))))
            .Select(static rule => rule.KeyPrefix)
            .OrderBy(static prefix => prefix.Length);
        foreach (ByteString prefix in prefixes)
        {
            KeyRange range = KeyRange.WithPrefix(prefix.Memory);
            if (Allows(call, new RequiredAccess(right, table, range)))
                return range;
        }

        return null;
    }

    /// <summary>
    /// Returns a predicate that tells whether the calling site may replicate a table. Use it to filter replies that cover many tables. It
    /// reflects the current policy, so get a new one after <see cref="PolicyChanged"/> is raised.
    /// </summary>
    public Func<string, bool> GetReplicableTableFilter(Call call)
    {
        AccessPolicy policy = policies.Policy;
        Placement[] placements =
            [.. call.ForwardingPath.SkipLast(1).Select(policy.FindPlacement).Append(policy.FindPlacement(call)).OfType<Placement>()];
        return table => placements.All(placement => placement.Covers(table));
    }

    /// <summary>The option <c>tables.token</c> applies only while there are no access rules.</summary>
    public void CheckTablesToken(Call call)
    {
        if (_tablesTokenHash is null || !policies.Policy.IsUnrestricted)
            return;
        if (call.BearerToken is not { } token)
            throw new ServerException(ErrorKind.TablesTokenRefused, "Request unauthenticated with bearer");
        if (!CryptographicOperations.FixedTimeEquals(_tablesTokenHash, Hash(token)))
            throw new ServerException(ErrorKind.TablesTokenRefused, "Invalid token");
    }

    private void AuditAdmission(Call call) =>
        audit?.AddThrottled(CreateAuditEntry(call, [], subject: null) with { Who = "", Result = "Admitted" }, call.CallingSite?.Name);

    private static byte[] Hash(string token) => SHA256.HashData(Encoding.UTF8.GetBytes(token));

    private static IEnumerable<RequiredAccess> WithSiteRights(IEnumerable<RequiredAccess> required)
    {
        bool isOnlyForSite = required.All(static access => access.AppliesToCallingSite);
        if (!isOnlyForSite)
            required = required.Prepend(RequiredAccess.OfCallingSite(AccessRights.Forward));
        return required.Prepend(RequiredAccess.OfCallingSite(AccessRights.Follow));
    }

    private static ServerError? CheckAccess(AccessPolicy policy, Call call, Caller client, RequiredAccess access)
    {
        Caller? caller = access.AppliesToCallingSite ? call.CallingSite : client;
        if (caller is not null && policy.CheckAccess(caller, access) is { } refusal)
            return refusal;
        if (call.ForwardingPath.Count > 1 && CheckRelayedSites(policy, call, access) is { } relayedRefusal)
            return relayedRefusal;
        bool isForwardedForClient = call.ForwardingPath.Count > 0 && !access.AppliesToCallingSite;
        return isForwardedForClient ? policy.CheckAdminForwarding(call.ForwardingPath, client, access) : null;
    }

    /// <summary>Checks the rights and placement of each site that a relayed call passed through before the calling site.</summary>
    private static ServerError? CheckRelayedSites(AccessPolicy policy, Call call, RequiredAccess access) => call.ForwardingPath.SkipLast(1)
        .Select(site => (access.AppliesToCallingSite ? policy.CheckAccess(site, access) : null)
            ?? AccessPolicy.CheckPlacement(policy.FindPlacement(site), access))
        .FirstOrDefault(static error => error is not null);

    private void Authorize(Call call, IEnumerable<RequiredAccess> required, string? subject)
    {
        if (CheckAndAudit(call, required, subject) is { } refusal)
        {
            // The refusal is in the audit log already, so the call needs no second line.
            call.AuditCallback = null;
            throw refusal.ToException();
        }

        if (audit is null || call.AuditCallback is not null)
            return;
        bool isAdmin = subject is not null
            || required.Any(static access => (access.Right & (AccessRights.Admin | AccessRights.OfReleases)) != 0);
        if (isAdmin || (audit.IncludesWrites && required.Any(static access => access.Right == AccessRights.Write)))
        {
            AuditEntry entry = CreateAuditEntry(call, required, subject);
            bool isSiteCall = required.All(static access => access.AppliesToCallingSite);
            bool isTrusted = IsPrivilegedCaller(call, isSiteCall);
            call.AuditCallback = error =>
            {
                AuditEntry finalEntry = (error is null ? entry : entry.WithError(error)) with { Detail = call.AuditDetail };
                if (isTrusted || !isSiteCall)
                    return audit.AddAsync(finalEntry, waitForWrite: isAdmin, isTrusted);
                audit.AddThrottled(finalEntry, call.CallingSite?.Name);
                return Task.CompletedTask;
            };
        }
    }

    /// <summary>False if there are rules, and the call is anonymous or involves a site without the right <c>promote</c>.</summary>
    /// <remarks>A direct call of an administrator of all tables is trusted, even with a site's certificate.</remarks>
    private bool IsPrivilegedCaller(Call call, bool isSiteCall)
    {
        AccessPolicy policy = policies.Policy;
        if (policy.IsUnrestricted)
            return true;

        if (call.IsFromSite)
        {
            bool hasKnownSender = isSiteCall || call.Identity.IsAuthenticated;
            return hasKnownSender && call.ForwardingPath.All(CanLead);
        }

        Caller caller = GetCaller(call);
        if (!caller.IsAuthenticated)
            return false;

        bool isSite = caller.HasServerCertificate && policy.Grants(caller, AccessRights.Follow);
        return !isSite || CanLead(caller) || policy.IsFullAdmin(caller);

        bool CanLead(Caller site) => policy.Grants(site, AccessRights.Promote);
    }

    private AuditEntry CreateAuditEntry(Call call, IEnumerable<RequiredAccess> required, string? subject)
    {
        // A site states the names of the client and of earlier sites in headers. They count only if it may forward calls.
        int forwarderCount = call.ForwardingPath.Reverse().TakeWhile(CanForward).Count();
        bool hasClient =
            !call.IsFromSite || (forwarderCount == call.ForwardingPath.Count
                && required.Any(static access => !access.AppliesToCallingSite));
        IEnumerable<string> siteNames = call.ForwardingPath.TakeLast(forwarderCount + 1).Select(static site => site.Name);
        return new AuditEntry(
            time.GetUtcNow(), options.EffectiveNodeName, hasClient ? GetCaller(call).Name : "", call.PeerAddress, call.MethodName,
            required.Select(static access => access.Table).FirstOrDefault(""), Result: "OK", Reason: null, subject)
        {
            Site = call.CallingSite is null ? null : string.Join(" via ", siteNames),
        };

        bool CanForward(Caller site)
        {
            if (!site.IsAuthenticated)
                return false;
            AccessPolicy policy = policies.Policy;
            return policy.IsUnrestricted || policy.Grants(site, AccessRights.Forward);
        }
    }
}
