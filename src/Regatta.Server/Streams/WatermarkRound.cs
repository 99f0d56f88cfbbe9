using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Streams;

/// <summary>A table's latest watermark, with its time in microseconds.</summary>
internal readonly record struct KnownWatermark(string Table, long Incarnation, long Revision, ChainHash Chain, long TimeUs);

/// <param name="ChangedIn">The number of the round since which the message has been the same.</param>
internal sealed record WatermarkRow(string Table, TableWatermark Watermark, long ChangedIn);

/// <summary>The watermarks of all tables that a node may send, as all its streams share them. Immutable.</summary>
internal sealed record WatermarkRound(ByteString History)
{
    /// <summary>The common time covers the tables whose times are this close to the median. So one that is stuck ages no other.</summary>
    /// <remarks>The times of healthy tables differ by up to a Raft heartbeat and a collection.</remarks>
    private const long SpreadUs = 500_000;

    public long Number { get; private init; }

    /// <summary>Changes whenever the set of rows, or of tables that may be sent, does.</summary>
    public long Generation { get; private init; }

    /// <summary>Not later than the time of any row that has none of its own.</summary>
    public long TimeUs { get; private init; }

    /// <summary>The most recently changed first.</summary>
    public ImmutableArray<WatermarkRow> Rows { get; private init; } = [];

    /// <summary>The latest epoch that the node knows. <see cref="Generation"/> changes with it.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>Why the node serves no followers; null: it does.</summary>
    public ServerError? Refusal { get; init; }

    private Dictionary<long, WatermarkRow> ByIncarnation { get; init; } = [];

    /// <param name="haveTablesChanged">Other tables may be sent than in this round.</param>
    public WatermarkRound Next(List<KnownWatermark> known, bool haveTablesChanged)
    {
        long[] times = [.. known.Select(static one => one.TimeUs)];
        Array.Sort(times);
        long median = times.Length == 0 ? 0 : times[times.Length / 2];
        (long common, bool isSameSet) = (median, known.Count == Rows.Length);
        Dictionary<long, WatermarkRow> changed = [];
        foreach (KnownWatermark one in known)
        {
            long? own = Math.Abs(one.TimeUs - median) > SpreadUs ? one.TimeUs : null;
            if (own is null)
                common = Math.Min(common, one.TimeUs);
            isSameSet &= ByIncarnation.TryGetValue(one.Incarnation, out WatermarkRow? before);
            if (before is null || !Says(before.Watermark, one, own))
                changed[one.Incarnation] = new WatermarkRow(one.Table, Message(one, own), Number + 1);
        }

        WatermarkRound next =
            this with { Number = Number + 1, Generation = Generation + (isSameSet && !haveTablesChanged ? 0 : 1), TimeUs = common };
        if (isSameSet && changed.Count == 0)
            return next;
        Dictionary<long, WatermarkRow> rows = known.ToDictionary(
            static one => one.Incarnation, one => changed.GetValueOrDefault(one.Incarnation) ?? ByIncarnation[one.Incarnation]);
        return next with { ByIncarnation = rows, Rows = [.. rows.Values.OrderByDescending(static row => row.ChangedIn)] };
    }

    private static bool Says(TableWatermark message, in KnownWatermark known, long? ownTime) => message.Revision == (ulong)known.Revision
        && WireBytes.HashOf(message.ChainHash) == known.Chain.Value && (message.HasTimeUs ? message.TimeUs : null) == ownTime;

    private static TableWatermark Message(in KnownWatermark known, long? ownTime)
    {
        TableWatermark message = new()
        {
            Incarnation = (ulong)known.Incarnation,
            Revision = (ulong)known.Revision,
            ChainHash = WireBytes.Hash(known.Chain.Value),
        };
        if (ownTime is { } time)
            message.TimeUs = time;
        return message;
    }
}
