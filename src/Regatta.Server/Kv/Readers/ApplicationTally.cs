using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Kv.Readers;

/// <summary>An application's acceptance or rejection of the table content that it has read.</summary>
/// <param name="Rejection">The application's reason for rejecting the content, or null if it accepts it.</param>
/// <param name="Connection">The address that the answer came from.</param>
internal sealed record Answer(string Application, string? Rejection, string Connection, bool MayReject)
{
    private const int MostCharacters = 200;

    public static string NameOf(string application) => application.Length == 0 ? "" : ShortText.Of(application, MostCharacters);

    public static Answer Of(AcknowledgeRequest request, string connection, bool mayReject) =>
        new(NameOf(request.Application), request.Rejected ? ShortText.Of(request.Reason, MostCharacters) : null, connection, mayReject);
}

/// <summary>Whether a client that reads a staged table has accepted the current release, rejected it, or not answered yet.</summary>
internal enum AnswerState
{
    /// <summary>The reader has accepted the release, or does not send acknowledgements at all.</summary>
    NoObjection,

    Awaited,
    Rejected,

    /// <summary>The client has sent its verdict on the release, but lacks the right to reject releases.</summary>
    Unauthorized,

    /// <summary>
    /// The client sees none of the release's changes, because hotfixes (writes sent to all rings at once) override them. The client need
    /// not accept the release, and does not count as evidence that the release is healthy.
    /// </summary>
    Overridden,
}

/// <summary>
/// Tracks which applications have told this node that they accept or reject the current release of a table. A rejection cannot be
/// withdrawn. Not thread-safe.
/// </summary>
internal sealed class ApplicationTally
{
    /// <summary>
    /// The maximum number of applications whose rejection of a release is recorded. The same limit applies per node, per health report and
    /// per ring. A release plan's <c>max-rejections</c> must be lower, or it could never be exceeded.
    /// </summary>
    public const int MostRejections = 50;

    private const int MostApplications = 10_000;

    // Each application's answer to the current release. Rejections have their own map and size limit, so that a flood of acceptances cannot
    // crowd them out.
    private readonly Dictionary<string, Answer> _rejections = [];
    private readonly Dictionary<string, Answer> _others = [];

    // These maps are kept across releases. _well records whether each application accepted the table's previous content. _names records
    // which application uses each connection.
    private readonly Dictionary<string, bool> _well = [];
    private readonly Dictionary<string, string> _names = [];

    public void BeginRelease()
    {
        foreach (Answer answer in _others.Values.Concat(_rejections.Values))
            AddEarlier(answer);
        _rejections.Clear();
        _others.Clear();
    }

    /// <summary>
    /// Records whether an application accepted or rejected earlier content of the table, rather than the release in progress.
    /// </summary>
    public void AddEarlier(Answer answer)
    {
        // Applications never deregister, so clear the maps when they are full. A running application is added again after it next accepts
        // or rejects the table's content.
        if (Math.Max(_well.Count, _names.Count) >= MostApplications)
        {
            _well.Clear();
            _names.Clear();
        }

        _well[answer.Application] = answer.Rejection is null;
        if (answer.Rejection is null)
            _names[answer.Connection] = answer.Application;
    }

    /// <summary>Whether the application was already rejecting the table's content before the current release.</summary>
    public bool WasFailing(string application) => !_well.GetValueOrDefault(application, true);

    /// <summary>Records that an application accepts or rejects the release in progress.</summary>
    /// <returns>
    /// False if the answer was ignored. This happens when an application rejects a rollback, but is not known to have accepted the table's
    /// previous content either.
    /// </returns>
    public bool Add(Answer answer, bool isRollback)
    {
        if (isRollback && answer.Rejection is not null && !_well.GetValueOrDefault(answer.Application))
            return false;
        if (answer is { Rejection: not null, MayReject: true })
        {
            if (_rejections.Count < MostRejections && _rejections.TryAdd(answer.Application, answer))
                _others.Remove(answer.Application);
        }
        else if (_others.Count < MostApplications && !_rejections.ContainsKey(answer.Application))
        {
            _others[answer.Application] = answer;
        }

        return true;
    }

    public AnswerState StateOf(ReaderId reader)
    {
        string? name = reader.Application.Length > 0 ? reader.Application : _names.GetValueOrDefault(reader.Address);
        return name is null ? AnswerState.NoObjection
            : _rejections.ContainsKey(name) ? AnswerState.Rejected
            : !_others.TryGetValue(name, out Answer? answer) ? AnswerState.Awaited
            : answer.MayReject ? AnswerState.NoObjection
            : AnswerState.Unauthorized;
    }

    public void Describe(TableFeedback feedback)
    {
        feedback.Accepted = (uint)_others.Values.Count(static one => one.Rejection is null);
        feedback.Rejections.AddRange(_rejections.Values.Select(RejectionOf));
        feedback.Denied = _others.Values.Where(static one => one.Rejection is not null).Select(RejectionOf).FirstOrDefault();

        static Rejection RejectionOf(Answer answer) => new() { Application = answer.Application, Reason = answer.Rejection };
    }
}
