using Regatta.Protocol.Replication;
using Regatta.Replication;

namespace Regatta.Server.Replication.Feed;

/// <summary>A follower's request for freshness watermarks (a probe), and the collected watermarks that answer it.</summary>
/// <param name="ReceivedAtUs">When the probe arrived, in microseconds, rounded up.</param>
internal sealed record ReceivedWatermarkProbe(ulong Number, long ReceivedAtUs, WatermarkRound Round);

/// <summary>
/// Remembers which freshness watermarks were sent to a follower, so that later replies need to contain only the differences. Not
/// thread-safe.
/// </summary>
/// <remarks>
/// Watermarks are collected in numbered rounds. For each table in <c>_sentTableIds</c>, the follower holds the watermark from round
/// <c>_lastSentRound</c>.
/// </remarks>
internal sealed class WatermarkDeltaTracker
{
    private HashSet<ulong> _sentTableIds = [];
    private long _lastSentRound;

    /// <summary>
    /// Returns the watermarks that have changed since the last reply to the follower, and records them as sent. Covers only the tables that
    /// <c>ReselectTables</c> last chose.
    /// </summary>
    public Watermarks NextDelta(ReceivedWatermarkProbe probe)
    {
        WatermarkRound round = probe.Round;
        Watermarks delta = new() { Probe = probe.Number, ReceivedUs = probe.ReceivedAtUs, TimeUs = round.SharedFreshAsOfUs };
        for (int i = 0; i < round.Rows.Length && round.Rows[i].ChangedInRound > _lastSentRound; i++)
        {
            if (_sentTableIds.Contains(round.Rows[i].Watermark.Incarnation))
                delta.Changed.Add(round.Rows[i].Watermark);
        }

        if (round.CatalogueServeError is { } refusal)
            delta.Failure = FollowerSubscription.ToFailure(refusal);
        _lastSentRound = round.Number;
        return delta;
    }

    /// <summary>
    /// Recomputes which tables the follower gets watermarks for, and returns the watermarks that were changed, added or removed. Use this
    /// when this node's tables or the follower's rights might have changed.
    /// </summary>
    public Watermarks ReselectTables(ReceivedWatermarkProbe probe, Func<string, bool> isAllowed)
    {
        TableWatermark[] selected = [.. probe.Round.Rows.Where(row => isAllowed(row.Table)).Select(static row => row.Watermark)];
        ulong[] withdrawn = [.. _sentTableIds.Except(selected.Select(static watermark => watermark.Incarnation))];
        _sentTableIds.ExceptWith(withdrawn);
        Watermarks delta = NextDelta(probe);
        delta.HistoryId = probe.Round.HistoryId;
        delta.Epoch = CommandProtoMapper.ToProto(probe.Round.Epoch);
        delta.Withdrawn.AddRange(withdrawn);
        delta.Changed.AddRange(selected.Where(watermark => !_sentTableIds.Contains(watermark.Incarnation)));
        _sentTableIds = [.. selected.Select(static watermark => watermark.Incarnation)];
        return delta;
    }
}
