using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Feedback;

/// <summary>Serves the call with which applications accept or reject what they have read. It is never forwarded. Thread-safe.</summary>
internal sealed class Acknowledgements(
    Authorizer access, ServedTables served, RingAlias alias, ReaderFeedback feedback, CallDeadlines deadlines)
{
    /// <exception cref="ServerException">The request is incomplete or not allowed, or this node does not reach the revision.</exception>
    public async Task<AcknowledgeResponse> AddAsync(Call call, AcknowledgeRequest request)
    {
        access.Authorize(call, RequiredAccess.Any(AccessRights.Read, request.Table));
        if (Objection(request) is { } objection)
            throw ServerError.Invalid(objection).ToException();
        ServedTable table = served.Get(ByteString.CopyFromUtf8(request.Table));
        ServedTable ring = alias.Serving(table);
        if (ring == table || !ring.Group.Reader.Staging.Owns(request.Revision))
            return new AcknowledgeResponse();
        if (request.Rejected)
            access.Authorize(call, RequiredAccess.Any(AccessRights.Reject, request.Table));

        // The application may have read the revision at another node.
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await ring.Group.WaitForRevisionAsync(request.Revision, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired($"this node does not have revision {request.Revision}; check the number, or try again");
        }

        return new AcknowledgeResponse { Release = ring.Group.Reader.Break.Skips(request.Revision) ? 0 : feedback.Add(request) };
    }

    private static string? Objection(AcknowledgeRequest request) => request switch
    {
        { Revision: <= 0 } => "revision must be set; send the revision of the read or the watch event",
        { Application: "" } => "application must be set; use a name that identifies the instance, such as shop@host-3",
        { Rejected: true, Reason: "" } => "a rejection needs a reason",
        { Rejected: false, Reason: not "" } => "only a rejection has a reason; set rejected, or leave the reason out",
        _ => null,
    };
}
