using System.Globalization;
using Regatta.Security;

namespace Regatta.Protocol.V1Ext;

/// <summary>Names releases for people. A name follows the word "release", and is one line that is safe to print.</summary>
internal static class ReleaseNames
{
    /// <summary>Replaces a text that the caller may not read.</summary>
    public const string RedactedText = "(hidden: requires the right to read the whole table)";

    private const int MaxSubjectLength = 60;

    /// <summary>Returns a name such as <c>"Raise the limit" (2027-01-02 09:30 UTC, id 192)</c>.</summary>
    /// <param name="withMessage">Must be false if the name can reach someone who may not read the whole table.</param>
    public static string Name(this Release release, bool withMessage)
    {
        if (release.StartTime() is not { } started)
            return release.Id.ToString(CultureInfo.InvariantCulture);
        string time = started.ToString("yyyy-MM-dd HH:mm 'UTC'", CultureInfo.InvariantCulture);
        if (withMessage && release.Subject() is { Length: > 0 } subject)
            return $"\"{subject}\" ({time}, id {release.Id})";
        return $"from {time} (id {release.Id})";
    }

    public static string NameOf(this ReleaseStatus status, long id) => Find(status.Releases, status.Log, id).Name(withMessage: true);

    /// <summary>The first line of the message, shortened.</summary>
    public static string Subject(this Release release)
    {
        string line = release.Message == RedactedText ? "" : UntrustedText.SanitizeLine(release.Message.Trim().Split('\n')[0]).Trim();
        string start = UntrustedText.SanitizeLine(line, MaxSubjectLength);
        return start.Length < line.Length ? start + "..." : line;
    }

    public static DateTime? StartTime(this Release release) =>
        release.StartedMs > 0 ? DateTimeOffset.FromUnixTimeMilliseconds(release.StartedMs).UtcDateTime : null;

    /// <summary>The log outlasts the list of releases. If neither has the release, the result has only its id.</summary>
    public static Release Find(IEnumerable<Release> releases, IEnumerable<ReleaseEvent> log, long id) =>
        releases.FirstOrDefault(release => release.Id == id)
        ?? (log.FirstOrDefault(entry => entry.Kind == ReleaseEvent.Types.Kind.Started && entry.Release == id) is { } start
            ? new Release { Id = id, Message = start.Message, StartedMs = start.TimeMs }
            : new Release { Id = id });
}
