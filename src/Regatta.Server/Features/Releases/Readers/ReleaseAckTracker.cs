using Regatta.Protocol.V1Ext;
using Regatta.Security;

namespace Regatta.Server.Features.Releases.Readers;

/// <param name="RejectionReason">The application's reason for rejecting the content, or null if it accepts it.</param>
internal sealed record ReleaseAck(string Application, string? RejectionReason, string ClientAddress, bool CanReject)
{
    private const int MaxTextLength = 200;

    /// <summary>When the application first gave this answer, by the monotonic clock.</summary>
    public TimeSpan Since { get; init; }

    public static string SanitizeName(string application) =>
        application.Length == 0 ? "" : UntrustedText.SanitizeLine(application, MaxTextLength);

    public static ReleaseAck FromRequest(AcknowledgeRequest request, string connection, bool canReject)
    {
        string? rejectionReason = request.Rejected ? UntrustedText.SanitizeLine(request.Reason, MaxTextLength) : null;
        return new(SanitizeName(request.Application), rejectionReason, connection, canReject);
    }
}

internal enum ReleaseAckState
{
    /// <summary>The reader has accepted the release, or does not send acknowledgements at all.</summary>
    AcceptedOrExempt,

    Pending,
    Rejected,

    /// <summary>The client has sent its verdict on the release, but lacks the right to reject releases.</summary>
    AckedWithoutRejectRight,

    /// <summary>
    /// The client sees none of the release's changes, because hotfixes override them. The client need not accept the release, and does not
    /// count as evidence that the release is healthy.
    /// </summary>
    OverriddenByHotfix,
}

/// <summary>Tracks the acks that this node has for a table's current release. A rejection is final. Not thread-safe.</summary>
internal sealed class ReleaseAckTracker
{
    /// <summary>
    /// The maximum number of applications whose rejection of a release is recorded. The same limit applies per node, per health report and
    /// per ring. A release plan's <c>max-rejections</c> must be lower, or it could never be exceeded.
    /// </summary>
    public const int MaxRejections = 50;

    private const int MaxApplications = 10_000;

    // Each application's answer to the current release. Rejections have their own map and size limit, so that a flood of acceptances cannot
    // crowd them out.
    private readonly Dictionary<string, ReleaseAck> _rejections = [];
    private readonly Dictionary<string, ReleaseAck> _nonBlockingAcksByApp = [];

    // These maps are kept across releases.
    private readonly Dictionary<string, bool> _acceptedPreviousContent = [];
    private readonly Dictionary<string, string> _applicationByConnection = [];

    public void BeginRelease()
    {
        foreach (ReleaseAck ack in _nonBlockingAcksByApp.Values.Concat(_rejections.Values))
            RecordPreviousContentAck(ack);
        _rejections.Clear();
        _nonBlockingAcksByApp.Clear();
    }

    public void RecordPreviousContentAck(ReleaseAck ack)
    {
        // Applications never deregister, so clear the maps when they are full. A running application is added again after it next accepts
        // or rejects the table's content.
        if (Math.Max(_acceptedPreviousContent.Count, _applicationByConnection.Count) >= MaxApplications)
        {
            _acceptedPreviousContent.Clear();
            _applicationByConnection.Clear();
        }

        _acceptedPreviousContent[ack.Application] = ack.RejectionReason is null;
        if (ack.RejectionReason is null)
            _applicationByConnection[ack.ClientAddress] = ack.Application;
    }

    /// <summary>Whether the application was already rejecting the table's content before the current release.</summary>
    public bool WasAlreadyRejecting(string application) => !_acceptedPreviousContent.GetValueOrDefault(application, true);

    /// <returns>
    /// False if the answer was ignored. This happens when an application rejects a rollback, but is not known to have accepted the table's
    /// previous content either.
    /// </returns>
    public bool TryRecord(ReleaseAck ack, bool isRollback)
    {
        if (isRollback && ack.RejectionReason is not null && !_acceptedPreviousContent.GetValueOrDefault(ack.Application))
            return false;
        if (ack is { RejectionReason: not null, CanReject: true })
        {
            if (_rejections.Count < MaxRejections && _rejections.TryAdd(ack.Application, ack))
                _nonBlockingAcksByApp.Remove(ack.Application);
        }
        else if (_nonBlockingAcksByApp.Count < MaxApplications && !_rejections.ContainsKey(ack.Application))
        {
            bool isRepeat = _nonBlockingAcksByApp.TryGetValue(ack.Application, out ReleaseAck? earlier)
                && earlier.RejectionReason == ack.RejectionReason;
            _nonBlockingAcksByApp[ack.Application] = isRepeat ? ack with { Since = earlier!.Since } : ack;
        }

        return true;
    }

    public ReleaseAckState GetState(ReaderId reader)
    {
        string? name = FindApplication(reader);
        if (name is null)
            return ReleaseAckState.AcceptedOrExempt;
        if (_rejections.ContainsKey(name))
            return ReleaseAckState.Rejected;
        if (!_nonBlockingAcksByApp.TryGetValue(name, out ReleaseAck? ack))
            return ReleaseAckState.Pending;
        if (ack.CanReject)
            return ReleaseAckState.AcceptedOrExempt;
        return ReleaseAckState.AckedWithoutRejectRight;
    }

    /// <summary>When the reader's application accepted the release, or null if it has not.</summary>
    public TimeSpan? FindAcceptanceTime(ReaderId reader)
    {
        if (FindApplication(reader) is { } name && _nonBlockingAcksByApp.GetValueOrDefault(name) is { RejectionReason: null } ack)
            return ack.Since;
        return null;
    }

    public void WriteTo(TableFeedback feedback)
    {
        feedback.Accepted = (uint)_nonBlockingAcksByApp.Values.Count(static ack => ack.RejectionReason is null);
        feedback.Rejections.AddRange(_rejections.Values.Select(ToRejection));
        feedback.Denied =
            _nonBlockingAcksByApp.Values.Where(static ack => ack.RejectionReason is not null).Select(ToRejection).FirstOrDefault();

        static Rejection ToRejection(ReleaseAck ack) => new() { Application = ack.Application, Reason = ack.RejectionReason };
    }

    private string? FindApplication(ReaderId reader) =>
        reader.Application.Length > 0 ? reader.Application : _applicationByConnection.GetValueOrDefault(reader.Address);
}
