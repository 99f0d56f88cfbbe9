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
internal sealed partial class Authorizer(AccessControl control, AuditLog? audit, ServerOptions options, TimeProvider time)
{
    // Compare hashes instead of tokens. Hashes all have the same length, so the time that a comparison takes reveals nothing about the
    // token.
    private readonly byte[]? _tablesToken = options.TablesToken.Length > 0 ? Hash(options.TablesToken) : null;

    /// <inheritdoc cref="AccessControl.Changed"/>
    public Signal Changed => control.Changed;

    /// <summary>Whether access rules are in force. Also true at a new follower site that has not received the rules yet.</summary>
    public bool HasRules => !control.Policy.IsOpen;

    /// <summary>Whether calls need no checks, because access is unrestricted and auditing is off.</summary>
    private bool IsIdle => audit is null && control.Policy.AllowsAll;

    /// <summary>Returns the caller's identity, from its token or its certificate, even if no access rules exist.</summary>
    public Caller CallerOf(Call call) =>
        !call.IsFromSite && call.BearerToken is { } token ? control.OwnerOf(token) : control.OwnerOf(call.Identity);

    /// <summary>Returns the settings that a client needs to sign in, and the caller's current identity. Requires no rights.</summary>
    public Protocol.V1Ext.SignInInfo DescribeSignIn(Call call) => control.Describe(CallerOf(call));

    /// <summary>Checks a user name and password, for etcd's clients. The password must be one of that user's tokens.</summary>
    /// <exception cref="ServerException">The password is wrong. The refusal is recorded in the audit log.</exception>
    public void Authenticate(Call call, string name, string password)
    {
        if (control.Policy == AccessPolicy.Pending)
            throw AccessPolicy.NotReceived.ToException();
        if (name.Length > 0 && control.OwnerOf(password).Name == name)
            return;
        ServerError refusal = new(
            ErrorKind.WrongPassword,
            "wrong password or user name; the password must be a token of that user, created with `regatta access token create USER`");
        // Leave the user name out of the audit log, in case the user typed the password into that field.
        audit?.AddRefused(Entry(call, [], subject: null).With(refusal));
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
        audit?.AddRoutine(Entry(call, [], subject: null) with { Who = "", Result = "Admitted" }, call.Site?.Name);
    }

    /// <summary>Whether the site at the other end of the connection has the right <c>follow</c>.</summary>
    public bool AllowsSite(Call call) =>
        call.Site is not { } site || control.Policy.Objection(site, RequiredAccess.OfSite(AccessRights.Follow)) is null;

    /// <summary>Authorizes a write. Allocates nothing while there are neither rules nor an audit log.</summary>
    public void Authorize(Call call, ByteString table, TableCommand command)
    {
        if (!IsIdle && !call.CoversSteps)
            Authorize(call, RequiredAccess.Of(table.ToStringUtf8(), command));
    }

    /// <summary>Authorizes a read. Allocates nothing while there are neither rules nor an audit log.</summary>
    public void Authorize(Call call, ByteString table, Query query)
    {
        if (!IsIdle && !call.CoversSteps)
            Authorize(call, RequiredAccess.Of(table.ToStringUtf8(), query));
    }

    /// <summary>Checks that the access rules allow the call.</summary>
    /// <param name="required">
    /// The rights that the call needs. If empty, every client is allowed, but a site still needs the <c>follow</c> right.
    /// </param>
    /// <exception cref="ServerException">The rules do not allow the call.</exception>
    public void Authorize(Call call, params IEnumerable<RequiredAccess> required) => Authorize(call, required, subject: null);

    /// <summary>
    /// Authorizes a call that reveals only metadata, such as table names, node addresses or sizes. Any authenticated caller is allowed.
    /// </summary>
    /// <exception cref="ServerException">The caller is anonymous, and the rules do not allow anonymous access.</exception>
    public void AuthorizeListing(Call call) => AuthorizeIdentified(call, AccessPolicy.Listing);

    /// <summary>Like <see cref="AuthorizeListing"/>, for another action that every authenticated caller may take.</summary>
    public void AuthorizeIdentified(Call call, string action)
    {
        if (control.Policy.ObjectionToStranger(CallerOf(call), action) is not { } refusal)
            return;
        audit?.AddRefused(Entry(call, [], subject: null).With(refusal));
        throw refusal.ToException();
    }

    /// <summary>Whether <see cref="AuthorizeListing"/> would succeed.</summary>
    public bool AllowsListing(Call call) => control.Policy.ObjectionToListing(CallerOf(call)) is null;

    /// <summary>Like <see cref="AuthorizeListing"/>, but for an HTTP page. Returns the error, or null if access is allowed.</summary>
    /// <param name="certified">The identity in the client's certificate.</param>
    public ServerError? ObjectionToListing(string? token, Caller certified) =>
        control.Policy.ObjectionToListing(token is null ? control.OwnerOf(certified) : control.OwnerOf(token));

    /// <summary>Authorizes a call that creates or deletes a table, or its draft and rings.</summary>
    public void AuthorizeTableChange(Call call, string table)
    {
        Authorize(call, RequiredAccess.Admin(table));
        CheckTablesToken(call);
        if (!options.TablesEnabled)
            throw ServerError.Precondition(
                "creating and deleting tables is disabled on this node; use a node where tables.enabled is true").ToException();
    }

    /// <summary>Authorizes a change of a quota.</summary>
    /// <param name="subject">What the call changes, for the audit log.</param>
    public void AuthorizeQuotaChange(Call call, string subject) => Authorize(call, [RequiredAccess.SiteAdmin], subject);

    /// <summary>Authorizes a change that another site requests. Such calls are recorded in the audit log.</summary>
    /// <param name="subject">What the call changes, for the audit log.</param>
    public void AuthorizeSiteChange(Call call, AccessRights right, string subject) =>
        Authorize(call, [RequiredAccess.OfSite(right)], subject);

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
        AuditEntry entry = Entry(call, [], subject) with { Who = "" };
        call.Audit = audit is null || refusal is not null
            ? null
            : error => audit.AddAsync(error is null ? entry : entry.With(error), waits: true, isTrusted: isFirstUse && error is null);
        if (refusal is null)
            return;
        audit?.AddRefused(entry.With(refusal));
        throw refusal.ToException();
    }

    /// <summary>Authorizes a streaming call.</summary>
    /// <returns>A callback to invoke before each reply. It throws if the access rules have changed and no longer allow the call.</returns>
    public Action AuthorizeStream(Call call, params IEnumerable<RequiredAccess> required)
    {
        AccessPolicy allowedBy = control.Policy;
        Authorize(call, required);
        return () =>
        {
            AccessPolicy policy = control.Policy;
            if (!ReferenceEquals(policy, allowedBy))
                Authorize(call, required);
            allowedBy = policy;
        };
    }

    /// <summary>Returns the error for a forbidden call and records it in the audit log. Returns null if the call is allowed.</summary>
    public ServerError? Refusal(Call call, IEnumerable<RequiredAccess> required, string? subject = null)
    {
        AccessPolicy policy = control.Policy;
        if (policy.AllowsAll && policy.Invitations.Objection(call.Site) is null)
            return null;
        (Caller caller, Placement? limit) = (CallerOf(call), policy.LimitOf(call));
        ServerError? refusal = (call.IsFromSite ? WithRightsOfSite(required) : required)
            .Select(access => AccessPolicy.Objection(limit, access) ?? Objection(policy, call, caller, access))
            .FirstOrDefault(static objection => objection is not null);
        if (refusal is not null)
            audit?.AddRefused(Entry(call, required, subject).With(refusal));
        return refusal;
    }

    /// <summary>Returns whether the caller has the given access, without writing to the audit log.</summary>
    public bool Allows(Call call, RequiredAccess access) =>
        control.Policy is not { AllowsAll: false } policy
        || (Objection(policy, call, CallerOf(call), access) ?? AccessPolicy.Objection(policy.LimitOf(call), access)) is null;

    /// <summary>
    /// Returns a predicate that tells whether the calling site may replicate a table. Use it to filter replies that cover many tables. It
    /// reflects the current policy, so get a new one after <see cref="Changed"/> is raised.
    /// </summary>
    public Func<string, bool> TablesOf(Call call)
    {
        AccessPolicy policy = control.Policy;
        Placement[] limits = [.. call.Sites.SkipLast(1).Select(policy.LimitOf).Append(policy.LimitOf(call)).OfType<Placement>()];
        return table => limits.All(limit => limit.Covers(table));
    }

    /// <summary>
    /// Checks the caller's bearer token against the <c>tables.token</c> option. The option applies only while there are no access rules.
    /// </summary>
    public void CheckTablesToken(Call call)
    {
        if (_tablesToken is null || !control.Policy.IsOpen)
            return;
        if (call.BearerToken is not { } carried)
            throw new ServerException(ErrorKind.TablesTokenRefused, "Request unauthenticated with bearer");
        if (!CryptographicOperations.FixedTimeEquals(_tablesToken, Hash(carried)))
            throw new ServerException(ErrorKind.TablesTokenRefused, "Invalid token");
    }

    private static byte[] Hash(string token) => SHA256.HashData(Encoding.UTF8.GetBytes(token));

    /// <summary>
    /// Adds the rights that the calling site itself needs: always <c>follow</c>, plus <c>forward</c> if it acts for a client.
    /// </summary>
    private static IEnumerable<RequiredAccess> WithRightsOfSite(IEnumerable<RequiredAccess> required) =>
        (required.All(static access => access.IsOfSite) ? required : required.Prepend(RequiredAccess.OfSite(AccessRights.Forward)))
            .Prepend(RequiredAccess.OfSite(AccessRights.Follow));

    private static ServerError? Objection(AccessPolicy policy, Call call, Caller client, RequiredAccess access) =>
        ((access.IsOfSite ? call.Site : client) is { } caller ? policy.Objection(caller, access) : null)
        ?? (call.Sites.Count > 1 ? ObjectionToEarlierSites(policy, call, access) : null)
        ?? (call.Sites.Count > 0 && !access.IsOfSite ? policy.ObjectionToForwarding(call.Sites, client, access) : null);

    /// <summary>
    /// Checks each site that a relayed call passed through before the calling site. Returns an error if one of them lacks the required site
    /// right or may not replicate the table, and null otherwise.
    /// </summary>
    private static ServerError? ObjectionToEarlierSites(AccessPolicy policy, Call call, RequiredAccess access) => call.Sites.SkipLast(1)
        .Select(site => (access.IsOfSite ? policy.Objection(site, access) : null) ?? AccessPolicy.Objection(policy.LimitOf(site), access))
        .FirstOrDefault(static objection => objection is not null);

    private void Authorize(Call call, IEnumerable<RequiredAccess> required, string? subject)
    {
        if (Refusal(call, required, subject) is { } refusal)
        {
            // The refusal is in the audit log already, so the call needs no second line.
            call.Audit = null;
            throw refusal.ToException();
        }

        if (audit is null || call.Audit is not null)
            return;
        bool isAdmin = subject is not null
            || required.Any(static access => (access.Right & (AccessRights.Admin | AccessRights.OfReleases)) != 0);
        if (isAdmin || (audit.WithWrites && required.Any(static access => access.Right == AccessRights.Write)))
        {
            AuditEntry entry = Entry(call, required, subject);
            bool isOfSite = required.All(static access => access.IsOfSite);
            bool isTrusted = IsTrusted(call, isOfSite);
            call.Audit = error =>
            {
                AuditEntry ended = (error is null ? entry : entry.With(error)) with { Detail = call.AuditDetail };
                if (isTrusted || !isOfSite)
                    return audit.AddAsync(ended, waits: isAdmin, isTrusted);
                audit.AddRoutine(ended, call.Site?.Name);
                return Task.CompletedTask;
            };
        }
    }

    /// <summary>False if there are rules, and the call is anonymous or involves a site without the right <c>promote</c>.</summary>
    /// <remarks>A direct call of an administrator of all tables is trusted, even with a site's certificate.</remarks>
    private bool IsTrusted(Call call, bool isOfSite)
    {
        AccessPolicy policy = control.Policy;
        return policy.IsOpen || (call.IsFromSite
            ? call.Sites.All(MayLead) && (isOfSite || call.Identity.IsKnown)
            : CallerOf(call) is { IsKnown: true } who && (!who.IsServer || !policy.Grants(who, AccessRights.Follow) || MayLead(who)
                || policy.Rules.Any(rule => rule.IsFullAdmin && rule.Concerns(who))));

        bool MayLead(Caller site) => policy.Grants(site, AccessRights.Promote);
    }

    private AuditEntry Entry(Call call, IEnumerable<RequiredAccess> required, string? subject)
    {
        // A site states the names of the client and of earlier sites in headers. They count only if it may forward calls.
        int forwarders = call.Sites.Reverse().TakeWhile(MayForward).Count();
        bool hasClient = !call.IsFromSite || (forwarders == call.Sites.Count && required.Any(static access => !access.IsOfSite));
        return new AuditEntry(
            time.GetUtcNow(), options.EffectiveNodeName, hasClient ? CallerOf(call).Name : "", call.Peer, call.Method,
            required.Select(static access => access.Table).FirstOrDefault(""), Result: "OK", Reason: null, subject)
        { Site = call.Site is null ? null : string.Join(" via ", call.Sites.TakeLast(forwarders + 1).Select(static site => site.Name)) };

        bool MayForward(Caller site) =>
            site.IsKnown && control.Policy is var policy && (policy.IsOpen || policy.Grants(site, AccessRights.Forward));
    }
}
