using Regatta.Protocol.Replication;
using Regatta.Replication;

namespace Regatta.Server.Sites.Feed;

/// <summary>A probe, and the round that answers it.</summary>
/// <param name="ReceivedUs">When it arrived, rounded up.</param>
internal sealed record ReceivedProbe(ulong Number, long ReceivedUs, WatermarkRound Round);

/// <summary>
/// Makes the deltas of one stream. Invariant: the follower has exactly the rows of round <c>_round</c> for <c>_tables</c>. Not thread-safe.
/// </summary>
internal sealed class SentWatermarks
{
    private HashSet<ulong> _tables = [];
    private long _round;

    /// <summary>The delta while the set of tables stays the same. Visits only the rows that have changed.</summary>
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

    /// <summary>The delta after the node's tables or the follower's rights may have changed.</summary>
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
