using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Keeps the changes after a snapshot until the site that fetches it has caught up. Otherwise a transfer that takes longer than the
/// changelog is kept would be followed by the next one, without end. The changelog's limit of bytes still applies. Thread-safe.
/// </summary>
public sealed class ChangelogPins(TimeProvider time)
{
    private const int MostPins = 4096;

    // After its last request a site still copies the snapshot to its other nodes.
    private static readonly TimeSpan Idle = TimeSpan.FromMinutes(5);

    // No site may suspend the limits for good.
    private static readonly TimeSpan Longest = TimeSpan.FromHours(12);

    // For a staged table a site subscribes twice: before and after the installation.
    private static readonly TimeSpan Linger = TimeSpan.FromSeconds(5);

    private readonly long _started = time.GetTimestamp();
    private readonly Dictionary<(long Group, Guid Fetch), Pin> _pins = [];

    private TimeSpan Now => time.GetElapsedTime(_started);

    /// <summary>Notes an answer to another site's request for files. Opening a snapshot pins its revision; others renew that.</summary>
    public void Note(Guid fetch, long groupId, byte call, ReadOnlySpan<byte> reply)
    {
        SnapshotManifest? opened = (PeerMethod)call == PeerMethod.SnapshotOpen ? SnapshotOpenReply.Decode(reply).Manifest : null;
        lock (_pins)
        {
            if (opened is not null && _pins.Count < MostPins)
                _pins[(groupId, fetch)] = new Pin(groupId, opened.Applied.Revision, Now);
            if (_pins.TryGetValue((groupId, fetch), out Pin? pin))
                pin.Until = Now + Idle;
        }
    }

    /// <summary>A site has been sent all changes after a revision. That ends one pin of this revision, if there is any.</summary>
    public void Release(long groupId, long revision)
    {
        lock (_pins)
        {
            TimeSpan soon = Now + Linger;
            _pins.Values.Where(pin => pin.Group == groupId && pin.Revision == revision && pin.Until > soon)
                .MinBy(static pin => pin.Until)?.Until = soon;
        }
    }

    /// <summary>The oldest revision that a group's changelog should keep; null: none is pinned.</summary>
    public long? Oldest(long groupId)
    {
        lock (_pins)
        {
            TimeSpan now = Now;
            foreach (var expired in _pins.Where(one => now > one.Value.Until || now > one.Value.Since + Longest))
                _pins.Remove(expired.Key);
            return _pins.Values.Where(pin => pin.Group == groupId).Min(static pin => (long?)pin.Revision);
        }
    }

    private sealed record Pin(long Group, long Revision, TimeSpan Since)
    {
        public TimeSpan Until { get; set; }
    }
}
