using Microsoft.Extensions.Logging;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// At the leader site, counts down the reserved locks. It runs on every node, and each change is conditional, so one of them wins.
/// </summary>
/// <remarks>
/// A node subtracts only the time for which it has seen a record, by its monotonic clock. So a restart or a promotion can end a reservation
/// late, but never early.
/// </remarks>
internal sealed class LockReservationExpiry(
    TableCatalogue catalogue, LockReservations reservations, ServedTables served, SiteLeadership leadership, WriteGate gate,
    TimeProvider time, ILogger<LockReservationExpiry> logger)
{
    // The remaining times are stored whenever a sixteenth of the shortest has passed. A restart loses at most that much.
    private const long CheckpointsPerRemainingTime = 16;
    private const long MinCheckpointSeconds = 10;

    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);

    private Dictionary<(long GroupId, long ModRevision), long> _firstSeenAt = [];

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(CheckAsync, [served.TablesPublished, leadership.Changed], time, logger, stopping);

    private async Task<TimeSpan> CheckAsync(CancellationToken stopping)
    {
        ReservedLocks[] all = leadership.IsLeaderSite ? [.. reservations.ByGroup.Values] : [];
        long now = time.GetTimestamp();
        _firstSeenAt = all.Select(static locks => (locks.GroupId, locks.ModRevision))
            .ToDictionary(static version => version, version => _firstSeenAt.GetValueOrDefault(version, now));
        if (all.Length == 0)
            return Timeout.InfiniteTimeSpan;
        // On old disks, a write would fork the catalogue.
        if (gate.SiteWideBlockReason is not null)
            return CheckInterval;
        foreach (ReservedLocks locks in all)
            await SubtractIfDueAsync(locks, stopping);
        return CheckInterval;
    }

    private async Task SubtractIfDueAsync(ReservedLocks locks, CancellationToken stopping)
    {
        long seconds = (long)time.GetElapsedTime(_firstSeenAt[(locks.GroupId, locks.ModRevision)]).TotalSeconds;
        long shortest = locks.Reservations.Min(static one => one.Seconds);
        long checkpointSeconds = Math.Max(MinCheckpointSeconds, shortest / CheckpointsPerRemainingTime);
        if (seconds < Math.Min(shortest, checkpointSeconds))
            return;
        IEnumerable<LockReservation> remaining =
            locks.Reservations.Where(one => one.Seconds > seconds).Select(one => one with { Seconds = one.Seconds - seconds });
        await catalogue.Group.ProposeAsync(locks.CreateUpdateCommand(remaining), stopping);
    }
}
