using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Feedback;

/// <summary>The applications that have accepted or rejected one release at one node. A rejection is final. Not thread-safe.</summary>
internal sealed class ApplicationTally
{
    // Separately for each answer, so that acceptances cannot crowd out a rejection.
    private const int MostApplications = 10_000;
    private const int MostCharacters = 200;

    private readonly HashSet<string> _accepted = new(StringComparer.Ordinal);
    private readonly HashSet<string> _rejected = new(StringComparer.Ordinal);
    private string? _firstRejection;

    public void Add(AcknowledgeRequest answer)
    {
        string application = ShortText.Of(answer.Application, MostCharacters);
        HashSet<string> same = answer.Rejected ? _rejected : _accepted;
        if (same.Count >= MostApplications || _rejected.Contains(application))
            return;
        _accepted.Remove(application);
        same.Add(application);
        if (answer.Rejected)
            _firstRejection ??= $"{application}: {ShortText.Of(answer.Reason, MostCharacters)}";
    }

    public void Describe(TableFeedback feedback) =>
        (feedback.Accepted, feedback.Rejected, feedback.Rejection) = ((uint)_accepted.Count, (uint)_rejected.Count, _firstRejection ?? "");
}
