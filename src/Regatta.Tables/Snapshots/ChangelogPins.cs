using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Keeps the changelog from being compacted past a snapshot until the site that fetches the snapshot has caught up. Otherwise a transfer
/// that outlasts the changelog's retention would need another snapshot, over and over. The changelog's size limit still applies.
/// Thread-safe.
/// </summary>
public sealed class ChangelogPins(TimeProvider time)
{
    private const int MaxPins = 4096;

    // How long revisions stay pinned after a site's last request. The site needs this time to copy the snapshot to its other nodes.
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromMinutes(5);

    // The maximum lifetime of a pin, so that no site can block changelog compaction forever.
    private static readonly TimeSpan MaxLifetime = TimeSpan.FromHours(12);

    // How long compaction must still keep the pinned revisions after Release is called. A site that follows a staged table requests these
    // revisions twice: before it installs the snapshot, and again afterwards.
    private static readonly TimeSpan UnpinDelay = TimeSpan.FromSeconds(5);

    private readonly long _startedAt = time.GetTimestamp();
    private readonly Dictionary<(long Group, Guid Fetch), Pin> _pins = [];

    private TimeSpan Uptime => time.GetElapsedTime(_startedAt);

    /// <summary>
    /// Updates the pins when this node answers another site's snapshot request. Opening a snapshot pins its revision in the changelog, and
    /// each later request renews that pin. A download that resumes under a new id, as after a restart, gets a copy of the pin.
    /// </summary>
    public void OnSnapshotRequest(Guid fetchId, long groupId, byte call, ReadOnlySpan<byte> request, ReadOnlySpan<byte> reply)
    {
        SnapshotManifest? manifest = (PeerMethod)call == PeerMethod.SnapshotOpen ? SnapshotOpenReply.Decode(reply).Manifest : null;
        Guid? snapshotId = (PeerMethod)call == PeerMethod.SnapshotRead ? SnapshotReadRequest.Decode(request).SnapshotId : null;
        lock (_pins)
        {
            if (manifest is not null && _pins.Count < MaxPins)
                _pins[(groupId, fetchId)] = new Pin(groupId, manifest.Id, manifest.Applied.Revision, Uptime);
            if (!_pins.ContainsKey((groupId, fetchId)) && _pins.Count < MaxPins
                && _pins.Values.FirstOrDefault(other => other.Group == groupId && other.SnapshotId == snapshotId) is { } original)
                _pins[(groupId, fetchId)] = original with { };
            if (_pins.TryGetValue((groupId, fetchId), out Pin? pin))
                pin.ExpiresAt = Uptime + IdleTimeout;
        }
    }

    /// <summary>Releases one pin at the given revision, if any. Called when a site has been sent all changes after that revision.</summary>
    public void Release(long groupId, long revision)
    {
        lock (_pins)
        {
            TimeSpan expiresAt = Uptime + UnpinDelay;
            _pins.Values.Where(pin => pin.Group == groupId && pin.Revision == revision && pin.ExpiresAt > expiresAt)
                .MinBy(static pin => pin.ExpiresAt)?.ExpiresAt = expiresAt;
        }
    }

    public long? GetOldestRevision(long groupId)
    {
        lock (_pins)
        {
            TimeSpan now = Uptime;
            foreach (var expired in _pins.Where(pair => now > pair.Value.ExpiresAt || now > pair.Value.CreatedAt + MaxLifetime))
                _pins.Remove(expired.Key);
            return _pins.Values.Where(pin => pin.Group == groupId).Min(static pin => (long?)pin.Revision);
        }
    }

    private sealed record Pin(long Group, Guid SnapshotId, long Revision, TimeSpan CreatedAt)
    {
        public TimeSpan ExpiresAt { get; set; }
    }
}
