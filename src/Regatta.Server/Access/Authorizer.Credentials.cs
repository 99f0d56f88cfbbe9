using Regatta.Server.Calls;

namespace Regatta.Server.Access;

// Limits what an administrator can do with a token. See docs/design/security.md#expiry-and-revocation.
internal sealed partial class Authorizer
{
    /// <summary>Authorizes a change of who has access, or of which site leads.</summary>
    /// <param name="subject">What the call changes, for the audit log.</param>
    public void AuthorizeAccessChange(Call call, string? subject)
    {
        Authorize(call, [RequiredAccess.SiteAdmin], subject);
        if (!options.AccessChangesRequireCertificate || ReliesOnCertificate(call))
            return;
        // PERMISSION_DENIED tells `regatta backup restore` that the site has rules, and that it can go on without those of the backup.
        throw new ServerException(
            IsAccessControlEnabled ? ErrorKind.PermissionDenied : ErrorKind.FailedPrecondition,
            "this call needs an administrator's client certificate, because access.require-admin-cert is set; "
                + "use --cert and --key, and no token");
    }

    /// <summary>Refuses to create a credential that would outlive the caller's token. Authorize the call first.</summary>
    /// <param name="expiresAt">When the new credential expires, or null if it never does.</param>
    /// <param name="credential">The new credential, for the error message.</param>
    public void ThrowIfOutlivesCaller(Call call, DateTimeOffset? expiresAt, string credential)
    {
        Caller caller = GetCaller(call);
        // A token that has become invalid since the call was authorized must not pass for a permanent one.
        if (caller.RefusalReason is { } problem && IsAccessControlEnabled)
            throw new ServerException(ErrorKind.IdentityRefused, problem);
        ThrowIfOutlives(caller.ExpiresAt, expiresAt, credential);
    }

    public static void ThrowIfOutlives(DateTimeOffset? callerExpiresAt, DateTimeOffset? expiresAt, string credential)
    {
        if (callerExpiresAt is { } end && (expiresAt is null || expiresAt > end))
            throw ServerError.FailedPrecondition(
                $"{credential} would outlive your own token, which expires at {end:u}; nothing was changed. "
                    + "Use a client certificate or a permanent token").ToException();
    }

    /// <summary>
    /// Whether the caller's rights come from its certificate. Otherwise an edge site could combine its own certificate with a token that it
    /// has seen.
    /// </summary>
    private bool ReliesOnCertificate(Call call)
    {
        if (call.Identity.KeyHash is null)
            return false;
        if (call.BearerToken is null)
            return true;
        // Without rules, a token that identifies nobody can be tables.token.
        return !IsAccessControlEnabled && !GetCaller(call).IsAuthenticated;
    }
}
