using System.Globalization;
using System.Text;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

/// <summary>Remembers a node's repairs across restarts, so that a dying disk causes an alert and no loop. Thread-safe.</summary>
/// <remarks>
/// Each line of the file has a Unix time in seconds and a description. A repair's age is its distance from the present in either
/// direction, so one that was recorded under a wrong clock blocks nothing.
/// </remarks>
public sealed class RepairHistory
{
    /// <summary>So many repairs within a day are reported, and delay the next one. Matches the alert RegattaRepairsRepeat.</summary>
    public const int RepairsPerDayToAlert = 3;

    private const int MaxEntries = 32;

    private static readonly TimeSpan RecentRepairWindow = TimeSpan.FromDays(1);
    private static readonly TimeSpan MinBackoff = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromHours(1);

    private readonly Lock _gate = new();
    private readonly string _path;
    private volatile Entry[] _entries;

    internal RepairHistory(string path)
    {
        _path = path;
        _entries = [.. Encoding.UTF8.GetString(MirroredFile.Read(path) ?? []).Split('\n').Select(Parse).OfType<Entry>()];
    }

    /// <summary>Durably records a repair. Call it before the repair begins, so that one that crashes the node counts too.</summary>
    /// <param name="description">What is repaired, such as "the Raft log".</param>
    /// <exception cref="IOException">The record was not stored. It still counts until the node stops.</exception>
    public void Record(string description, DateTimeOffset now)
    {
        ArgumentNullException.ThrowIfNull(description);
        lock (_gate)
        {
            _entries = [.. _entries.TakeLast(MaxEntries - 1), new Entry(now.ToUnixTimeSeconds(), description.ReplaceLineEndings(" "))];
            IEnumerable<string> lines =
                _entries.Select(static entry => FormattableString.Invariant($"{entry.UnixSeconds} {entry.Description}\n"));
            MirroredFile.Write(_path, Encoding.UTF8.GetBytes(string.Concat(lines)));
        }
    }

    /// <summary>What was repaired within a day, oldest first; at most 32 entries.</summary>
    public IReadOnlyList<string> GetRecent(DateTimeOffset now) => [.. InWindow(now).Select(static entry => entry.Description)];

    /// <summary>
    /// How much longer the next repair must wait. The first three of a day do not wait. Then the distance between two repairs doubles from
    /// a minute to an hour.
    /// </summary>
    public TimeSpan GetBackoff(DateTimeOffset now)
    {
        Entry[] recent = InWindow(now);
        if (recent.Length < RepairsPerDayToAlert)
            return TimeSpan.Zero;
        double seconds = Math.Min(MinBackoff.TotalSeconds * Math.Pow(2, recent.Length - RepairsPerDayToAlert), MaxBackoff.TotalSeconds);
        return TimeSpan.FromSeconds(Math.Max(0, seconds - recent[^1].AgeSeconds(now)));
    }

    private static Entry? Parse(string line)
    {
        if (line.Split(' ', 2) is [var time, var description] && long.TryParse(time, CultureInfo.InvariantCulture, out long seconds))
            return new Entry(seconds, description);
        return null;
    }

    private Entry[] InWindow(DateTimeOffset now) =>
        Array.FindAll(_entries, entry => entry.AgeSeconds(now) < RecentRepairWindow.TotalSeconds);

    private sealed record Entry(long UnixSeconds, string Description)
    {
        public double AgeSeconds(DateTimeOffset now) => Math.Abs((double)now.ToUnixTimeSeconds() - UnixSeconds);
    }
}
