using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Redirects;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases.Readers;

/// <summary>Serves the Acknowledge call, which is never forwarded to the leader site. Thread-safe.</summary>
internal sealed class ReleaseAckHandler(
    Authorizer access, ServedTables served, StagedTables staged, RingAlias alias, ReleaseFeedbackCollector feedback,
    CallDeadlinePool deadlines, ServerOptions options)
{
    // The default deadline for rejecting a release is long, because the call waits for the rejection to reach the leader site. It travels
    // in this site's health report, which is sent every two seconds and waits up to a second at each relay.
    private static readonly TimeSpan RejectionDeliveryTimeout = TimeSpan.FromSeconds(15);

    /// <exception cref="ServerException">The request is invalid, the caller lacks a required right, or the deadline has passed.</exception>
    public async Task<AcknowledgeResponse> AcknowledgeAsync(Call call, AcknowledgeRequest request)
    {
        access.Authorize(call, RequiredAccess.OnAnyKey(AccessRights.Read, request.Table));
        if (Validate(request) is { } error)
            throw ServerError.Invalid(error).ToException();
        ServedTable table = served.Get(ByteString.CopyFromUtf8(request.Table));
        ServedTable ring = alias.GetReadSource(table);
        if (ring == table || !ring.Group.Reader.RevisionScheme.OwnsRevision(request.Revision))
            return new AcknowledgeResponse();

        // Wait for the revision, because the application might have read it from a node that is ahead of this one.
        using CallDeadline deadline = request.Rejected ? deadlines.Start(call, RejectionDeliveryTimeout) : deadlines.Start(call);
        await WaitForRevisionAsync(
            ring, request.Revision, deadline, $"this node does not have revision {request.Revision}; check the number, or try again");

        // Ignore the request if its revision was lost in a history break. If this node cannot tell, be cautious: count a rejection, but
        // ignore an acceptance.
        if (ring.Group.Reader.HasDiscarded(request.Revision) ?? !request.Rejected)
            return new AcknowledgeResponse();

        // Record a rejection before failing the call for lack of the Reject right. Without that right, a rejection cannot abort the
        // release, but it must still keep the release from advancing.
        RequiredAccess right = RequiredAccess.OnAnyKey(AccessRights.Reject, request.Table);
        ReleaseAck ack = ReleaseAck.FromRequest(request, call.PeerAddress, access.Allows(call, right));
        AcknowledgeResponse response = feedback.RecordAck(table.Name, request.Revision, ack);
        if (!request.Rejected)
            return response;
        access.Authorize(call, right);
        if (response.Release != 0 && !await WaitForStoredRejectionAsync(table, response.Release, ack.Application, deadline))
            response.Release = 0;
        return response;
    }

    private static async Task WaitForRevisionAsync(ServedTable table, long revision, CallDeadline deadline, string timeoutMessage)
    {
        try
        {
            await table.Group.WaitForRevisionAsync(revision, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(timeoutMessage);
        }
    }

    /// <returns>True if the rejection was recorded or the release was aborted. False if the release completed first.</returns>
    private async Task<bool> WaitForStoredRejectionAsync(ServedTable table, long release, string application, CallDeadline deadline)
    {
        for (long revision = release; ; revision++)
        {
            await WaitForRevisionAsync(table, revision, deadline, "the leader site has not stored the rejection yet; send it again");
            revision = table.Group.Reader.Revision;
            Decision? decision = staged.GetDecision(table);
            if (decision?.Release != release)
                return decision?.Aborted.Contains(release) == true;
            if (decision.CloneEvidence().Rejections.Any(
                stored => stored.Site == options.ClusterName && stored.Rejection.Application == application))
                return true;
        }
    }

    private static string? Validate(AcknowledgeRequest request) => request switch
    {
        { Revision: <= 0 } => "revision must be set; send the revision of the read or the watch event",
        { Application: "" } => "application must be set; use a name that identifies the instance, such as shop@host-3",
        { Rejected: true, Reason: "" } => "a rejection needs a reason",
        { Rejected: false, Reason: not "" } => "only a rejection can have a reason; set rejected, or leave the reason out",
        _ => null,
    };
}
