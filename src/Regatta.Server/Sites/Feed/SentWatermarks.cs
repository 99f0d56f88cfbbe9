using Regatta.Protocol.Replication;
using Regatta.Replication;

namespace Regatta.Server.Sites.Feed;

/// <summary>A follower's request for freshness watermarks (a probe), and the collected watermarks that answer it.</summary>
/// <param name="ReceivedUs">When the probe arrived, in microseconds, rounded up.</param>
internal sealed record ReceivedProbe(ulong Number, long ReceivedUs, WatermarkRound Round);

/// <summary>
/// Remembers which freshness watermarks were sent to a follower, so that later replies need to contain only the differences. Not
/// thread-safe.
/// </summary>
/// <remarks>
/// Watermarks are collected in numbered rounds. For each table in <c>_tables</c>, the follower holds the watermark from round
/// <c>_round</c>.
/// </remarks>
internal sealed class SentWatermarks
{
    private HashSet<ulong> _tables = [];
    private long _round;

    /// <summary>
    /// Returns the watermarks that have changed since the last reply to the follower, and records them as sent. Covers only the tables that
    /// <c>Reselect</c> last chose.
    /// </summary>
    public Watermarks Changes(ReceivedProbe probe)
    {
        WatermarkRound round = probe.Round;
        Watermarks delta = new() { Probe = probe.Number, ReceivedUs = probe.ReceivedUs, TimeUs = round.TimeUs };
        for (int i = 0; i < round.Rows.Length && round.Rows[i].ChangedIn > _round; i++)
        {
            if (_tables.Contains(round.Rows[i].Watermark.Incarnation))
                delta.Changed.Add(round.Rows[i].Watermark);
        }

        if (round.Refusal is { } refusal)
            delta.Failure = Subscription.Failure(refusal);
        _round = round.Number;
        return delta;
    }

    /// <summary>
    /// Recomputes which tables the follower gets watermarks for, and returns the watermarks that were changed, added or removed. Use this
    /// when this node's tables or the follower's rights might have changed.
    /// </summary>
    public Watermarks Reselect(ReceivedProbe probe, Func<string, bool> mayHave)
    {
        TableWatermark[] selected = [.. probe.Round.Rows.Where(row => mayHave(row.Table)).Select(static row => row.Watermark)];
        ulong[] withdrawn = [.. _tables.Except(selected.Select(static one => one.Incarnation))];
        _tables.ExceptWith(withdrawn);
        Watermarks delta = Changes(probe);
        delta.HistoryId = probe.Round.History;
        delta.Epoch = CommandMessages.Of(probe.Round.Epoch);
        delta.Withdrawn.AddRange(withdrawn);
        delta.Changed.AddRange(selected.Where(one => !_tables.Contains(one.Incarnation)));
        _tables = [.. selected.Select(static one => one.Incarnation)];
        return delta;
    }
}
