using System.Security.Cryptography.X509Certificates;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// Exchanges a join token for a certificate. The first request binds the token to the caller's public key, using a compare-and-swap in the
/// catalogue. The holder of that key can repeat the request at any time, to retry after a lost reply or to renew the certificate.
/// Thread-safe.
/// </summary>
internal sealed class JoinTokenRedemption(
    TableCatalogue catalogue, AccessWriter rules, Authorizer access, JoinCertificateIssuer authority, SiteLeadership leadership,
    CallDeadlinePool deadlines, TimeProvider time)
{
    /// <summary>The <see cref="Call.MethodName"/> of the one call between sites that needs no certificate.</summary>
    public const string RpcMethod = "Invitations.Redeem";

    private const string NewTokenHint = "get a new token with `regatta site invite`";

    public async Task<RedeemResponse> RedeemAsync(Call call, RedeemRequest request)
    {
        PublicKey key = JoinCertificateIssuer.ParsePublicKey(request.PublicKey);
        string keyHash = CertificateNames.HashOf(key);
        byte[] recordKey = AccessRecords.InvitationKey(AccessRecords.HashToken(request.Secret));
        using (CallDeadline deadline = deadlines.Start(call))
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        InvitationRecord invitation = Authorize(call, recordKey, keyHash);
        // Issue the certificate before the token is spent, because issuing can fail.
        RedeemResponse reply = authority.Issue(invitation, key);
        if (invitation.KeyHash != keyHash)
            await rules.ChangeAsync(_ => BindKey(Authorize(call, recordKey, keyHash)), call);
        return reply;

        TxnOp[] BindKey(InvitationRecord current) =>
            [new TxnOp.Put(recordKey, AccessRecords.Encode(current with { KeyHash = keyHash }), WantPrevious: false)];
    }

    private InvitationRecord Authorize(Call call, byte[] recordKey, string keyHash)
    {
        PointReadResult read = catalogue.Group.Reader.Get(recordKey, withValue: true);
        InvitationRecord? invitation = read.Found ? (InvitationRecord)AccessRecords.Decode(recordKey, read.Value.Span) : null;
        access.AuthorizeJoin(
            call, $"{invitation?.Who ?? "an unknown site"} with the key {keyHash}", Validate(invitation, keyHash),
            isFirstUse: invitation?.KeyHash != keyHash);
        return invitation!;
    }

    private ServerError? Validate(InvitationRecord? invitation, string keyHash) => invitation switch
    {
        not null when catalogue.Group.Reader.Get(AccessRecords.RevokeKeyOp(keyHash).Key.Span, withValue: false).Found =>
            Denied($"this node's key was revoked: get a new token with `regatta site invite {invitation.Who} --add`"),
        not null when invitation.KeyHash == keyHash => null,
        // Not a final refusal: a node whose certificate has expired keeps asking until it is admitted.
        not null when invitation.AsAdmittedAfterRestore().KeyHash == keyHash =>
            ServerError.Unavailable(SiteInvitations.NotAdmittedMessage(invitation.Who)),
        _ when !leadership.IsLeaderSite => ServerError.FailedPrecondition(
            $"the join token was issued by a site that is no longer the leader site: {NewTokenHint}"),
        null => Denied($"the join token is unknown: it was revoked, replaced, or lost in a recovery; {NewTokenHint}"),
        { KeyHash.Length: > 0 } => Denied("the join token has already been used by another node. If that node is not yours, run `regatta "
            + $"site forget {invitation.Who}`. For a further node or an empty disk, run `regatta site invite {invitation.Who} --add`"),
        _ when invitation.Expires <= time.GetUtcNow() => Denied($"the join token expired at {invitation.Expires:u}: {NewTokenHint}"),
        // A token from a clock that was years ahead must not be valid for years.
        _ when invitation.Expires - time.GetUtcNow() > 2 * SiteInviter.MaxTokenTtl =>
            Denied($"the join token is dated in the future: check the leader site's clocks, and {NewTokenHint}"),
        _ when invitation.Recovery != catalogue.RecoveryRevision =>
            Denied($"the join token predates a restore or forced promotion, so it may have been used: {NewTokenHint}"),
        _ => null,
    };

    private static ServerError Denied(string message) => new(ErrorKind.PermissionDenied, message);
}
