using Regatta.Core;
using Regatta.Replication.Freshness;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Replication.Staleness;

/// <summary>Makes reads wait until this node's data is fresh enough, and reports their staleness. Thread-safe.</summary>
/// <remarks>
/// Each table has a freshness watermark: all writes committed before that time are visible here. Staleness is the watermark's age. If it is
/// too old for a read, the leader site renews it with a read barrier, and a follower site asks the leader site for a new one.
/// </remarks>
/// <param name="acceptsWrites">Whether this site accepts writes to the given table. If it does, no other site has newer writes.</param>
/// <param name="getProbe">Returns the client that asks the leader site for watermarks; null while this site is the leader site.</param>
/// <param name="upstreamKind">Returns the kind of the current leader site.</param>
/// <param name="latestEpoch">Returns the latest epoch that this node has heard of.</param>
internal sealed class ReadFreshnessGate(
    Func<ServedTable, bool> acceptsWrites, Func<UpstreamWatermarkProbe?> getProbe, Func<UpstreamKind> upstreamKind,
    Func<SiteEpoch> latestEpoch, TimeProvider time)
{
    private bool _areWatermarksInDemand;

    /// <summary>False while the leader site sends no watermarks.</summary>
    public bool IsStalenessMeasurable => upstreamKind().SendsWatermarks;

    /// <summary>
    /// Records that a read or another site needs recent watermarks. Without such demand, the node polls its upstream less often. See
    /// <see cref="ProbePacer"/>.
    /// </summary>
    public void RecordDemand()
    {
        // Set the flag only if it is clear. Every read calls this, and writing it each time would cause contention between cores.
        if (!Volatile.Read(ref _areWatermarksInDemand))
            Volatile.Write(ref _areWatermarksInDemand, true);
    }

    public bool TakeWatermarkDemand() => Interlocked.Exchange(ref _areWatermarksInDemand, false);

    /// <summary>
    /// Whether a read can be answered immediately: it is a local read with no staleness limit, and the table has reached the requested
    /// minimum revision.
    /// </summary>
    public static bool CanReadImmediately(in FreshnessRequirement requirement, ServedTable table) =>
        requirement is { Consistency: ReadConsistency.Local, MaxStalenessMs: 0 }
            && (requirement.MinRevision == 0 || requirement.MinRevision <= table.Group.Reader.Revision);

    /// <summary>Rounds up, so that the reported staleness is never too low.</summary>
    public static long CeilingMs(TimeSpan staleness) =>
        Math.Max(0, (staleness.Ticks + TimeSpan.TicksPerMillisecond - 1) / TimeSpan.TicksPerMillisecond);

    /// <summary>
    /// Returns an upper bound on the table's staleness on this node, or null if it is unknown. This is the value shown in reads, metrics,
    /// readiness checks and the site's status.
    /// </summary>
    public TimeSpan? Staleness(ServedTable table) => Age(GetFreshAsOf(table));

    /// <summary>
    /// Returns an upper bound on the staleness of a completed read. Null if it is unknown, or if the table has meanwhile been replaced by
    /// an older snapshot.
    /// </summary>
    /// <param name="timestamp">The table's freshness watermark before the read. The read saw all writes committed before this time.</param>
    public TimeSpan? StalenessSince(long timestamp, ServedTable table)
    {
        RecordDemand();
        return GetFreshAsOf(table) < timestamp ? null : Age(timestamp);
    }

    /// <summary>
    /// Like <see cref="Staleness"/>, but for use right after a successful read barrier. Returns zero if this site accepts writes to the
    /// table.
    /// </summary>
    public TimeSpan? StalenessAtBarrier(ServedTable table) => acceptsWrites(table) ? TimeSpan.Zero : Staleness(table);

    /// <summary>False if the staleness is unknown.</summary>
    public bool IsFreshEnough(ulong maxStalenessMs, ServedTable table)
    {
        RecordDemand();
        return Staleness(table)?.TotalMilliseconds <= maxStalenessMs;
    }

    /// <summary>
    /// Waits until the table is fresh enough, and then runs the read. Starts over if the result is too stale by then, which can happen if
    /// the process was paused.
    /// </summary>
    /// <exception cref="ServerException">The required freshness was not reached before the deadline.</exception>
    public async ValueTask<(T Result, TimeSpan? Staleness)> ReadAsync<T>(
        FreshnessRequirement requirement, ServedTable table, CallDeadline deadline, Func<ValueTask<T>> read)
    {
        long arrivedAt = time.GetTimestamp();
        while (true)
        {
            long timestamp = await WaitAsync(requirement, table, deadline);
            T result = await read();
            TimeSpan? staleness = StalenessSince(timestamp, table);
            if (IsWithinLimit(requirement, arrivedAt, timestamp, staleness))
                return (result, staleness);
        }
    }

    /// <summary>
    /// Whether a read meets the call's staleness limit, given the watermark <paramref name="timestamp"/> taken before that read.
    /// </summary>
    /// <param name="arrivedAt">When the call arrived. A read that sees all writes committed before this time meets any limit.</param>
    public static bool IsWithinLimit(in FreshnessRequirement requirement, long arrivedAt, long timestamp, TimeSpan? staleness) =>
        requirement.MaxStalenessMs == 0
        || (timestamp >= arrivedAt && staleness is not null)
        || staleness?.TotalMilliseconds <= requirement.MaxStalenessMs;

    /// <returns>The table's watermark timestamp. From now on, reads see every write that was committed before that time.</returns>
    /// <exception cref="ServerException">The required freshness was not reached before the deadline.</exception>
    public async ValueTask<long> WaitAsync(FreshnessRequirement requirement, ServedTable table, CallDeadline deadline)
    {
        if (requirement.Consistency != ReadConsistency.Local)
            await SiteBarrierAsync(table, deadline);
        // Only the leader site can serve a global read. Check this after the read barrier, because a handover to another site might have
        // been applied during the wait.
        if (requirement.Consistency == ReadConsistency.Global && !acceptsWrites(table))
            throw ServerError.NotLeaderSite.ToException();
        if (requirement.MinRevision > table.Group.Reader.Revision)
            await WaitForRevisionAsync(requirement.MinRevision, table.Group, deadline);
        if (requirement.MaxStalenessMs > 0)
            await WaitForFreshnessAsync(requirement.MaxStalenessMs, table, deadline);
        return GetFreshAsOf(table);
    }

    /// <summary>
    /// Returns the timestamp of the table's watermark. It is unknown if the table might not have caught up with a forced promotion,
    /// because a watermark from the old leader site says nothing about writes at the new one.
    /// </summary>
    private long GetFreshAsOf(ServedTable table)
    {
        (SiteEpoch latest, SiteEpoch tableEpoch) = (latestEpoch(), table.Group.Reader.Epoch);
        bool isHandover = latest.Number == tableEpoch.Number + 1 && !latest.IsForced
            && (tableEpoch.Number == 0 || latest.PromotedBy == tableEpoch.Site);
        return tableEpoch == latest || isHandover || tableEpoch > latest ? table.Freshness.FreshAsOf : TableFreshness.UnknownTimestamp;
    }

    private TimeSpan? Age(long timestamp) => timestamp == TableFreshness.UnknownTimestamp ? null : time.GetElapsedTime(timestamp);

    /// <summary>At the leader site, the read barrier also advances the table's freshness watermark.</summary>
    private async ValueTask SiteBarrierAsync(ServedTable table, CallDeadline deadline)
    {
        long startedAt = time.GetTimestamp();
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        if (FreshnessWatermark.TryCreate(table.Group.Reader, startedAt) is { } watermark && acceptsWrites(table))
            table.Freshness.AddLocalWatermark(watermark);
    }

    /// <summary>
    /// Waits until the table meets the staleness limit. A table that has all writes committed before the call arrived meets any limit.
    /// Without this rule, a limit shorter than the round-trip time could never be met.
    /// </summary>
    private async ValueTask WaitForFreshnessAsync(ulong maxStalenessMs, ServedTable table, CallDeadline deadline)
    {
        UpstreamKind upstream = upstreamKind();
        if (!upstream.SendsWatermarks)
        {
            throw new ServerError(
                ErrorKind.Unimplemented,
                $"the leader site runs {upstream.Name}, which does not report staleness, so max_staleness_ms is not supported here; "
                + "use min_revision or consistency GLOBAL").ToException();
        }

        if (IsFreshEnough(maxStalenessMs, table))
            return;

        long arrivedAt = time.GetTimestamp();
        string? cause = null;
        try
        {
            if (getProbe() is not { } leader)
                await SiteBarrierAsync(table, deadline);
            else if ((cause = await leader.ProbeTableAsync(table, deadline.Token)) is null && table.Freshness.Latest is { } latest)
                await table.Group.WaitForRevisionAsync(latest.Revision, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            cause = "newer changes did not arrive within the deadline";
        }

        if (GetFreshAsOf(table) >= arrivedAt || IsFreshEnough(maxStalenessMs, table))
            return;
        string message = Staleness(table) is { } staleness
            ? $"the table is up to {Math.Ceiling(staleness.TotalMilliseconds)} ms stale on this node, "
                + $"but max_staleness_ms is {maxStalenessMs}"
            : $"the staleness of the table on this node is unknown, but max_staleness_ms is {maxStalenessMs}";
        if (deadline.IsCancelledByCaller)
            throw deadline.ExpiredError(message);
        if (cause is null)
        {
            throw new ServerException(
                ErrorKind.Unavailable,
                $"{message} (cause: this node's copy of the table has diverged from the leader site's); "
                    + "read at another site, and check `regatta status`");
        }

        string remedy = Staleness(table) is null ? "read without max_staleness_ms" : "allow more staleness";
        throw new ServerException(ErrorKind.Unavailable, $"{message} (cause: {cause}); try again later, or {remedy}");
    }

    /// <exception cref="ServerException">The revision belongs to another ring of a staged table, or the deadline has passed.</exception>
    public static async ValueTask WaitForRevisionAsync(long revision, ITableGroup group, CallDeadline deadline)
    {
        try
        {
            // The table might become staged during the wait. From then on it uses only every 64th revision (see StagedRevisionScheme), and
            // the awaited revision might belong to a ring's copy instead. To notice that, wait for at most 64 revisions at a time.
            for (long step = 0; step < revision;)
            {
                step = Math.Max(step, group.Reader.Revision);
                if (!group.Reader.RevisionScheme.OwnsRevision(revision))
                    throw ServerError.OtherRing(revision).ToException();
                step = Math.Min(revision, group.Reader.RevisionScheme.NextRevision(step));
                await group.WaitForRevisionAsync(step, deadline.Token);
            }
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrivedError(
                $"this node has revision {group.Reader.Revision} of the table, but min_revision or the session requires {revision}");
        }
    }
}
