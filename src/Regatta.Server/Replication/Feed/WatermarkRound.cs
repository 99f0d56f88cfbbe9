using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// A table's latest freshness watermark: <c>Revision</c> includes all writes committed before <c>FreshAsOfUs</c>, in microseconds.
/// </summary>
internal readonly record struct CollectedWatermark(string Table, long Incarnation, long Revision, ChainHash Chain, long FreshAsOfUs);

/// <param name="ChangedInRound">The number of the collection round in which the watermark last changed.</param>
internal sealed record WatermarkRow(string Table, TableWatermark Watermark, long ChangedInRound);

/// <summary>The freshness watermarks of all tables that this node can send, collected once for all follower streams. Immutable.</summary>
internal sealed record WatermarkRound(ByteString HistoryId)
{
    /// <summary>
    /// Watermarks whose times are within this many microseconds of the median are sent with one shared timestamp. Outliers keep their own
    /// timestamps, so that a stuck table does not make the others look stale.
    /// </summary>
    /// <remarks>
    /// Even among healthy tables, the times differ by up to one Raft heartbeat interval plus one cycle of collecting watermarks.
    /// </remarks>
    private const long MaxSharedTimeSpreadUs = 500_000;

    public long Number { get; private init; }

    /// <summary>
    /// A counter that increases whenever a table's watermark is added or removed, or the set of tables that this node can send to followers
    /// changes.
    /// </summary>
    public long TableSetGeneration { get; private init; }

    /// <summary>
    /// The shared timestamp, in microseconds. Watermarks with similar times are all sent with the earliest of those times.
    /// </summary>
    public long SharedFreshAsOfUs { get; private init; }

    /// <summary>One row per table, with the most recently changed first.</summary>
    public ImmutableArray<WatermarkRow> Rows { get; private init; } = [];

    /// <summary>The latest epoch that this node knows of. A change of epoch also increases <see cref="TableSetGeneration"/>.</summary>
    public SiteEpoch Epoch { get; init; }

    public ServerError? CatalogueServeError { get; init; }

    /// <summary>A copy of each watermark's fields, in table order. Keeping them in one array makes it cheap to check for changes.</summary>
    private (WatermarkValue Content, WatermarkRow Row)[] RowsWithValues { get; init; } = [];

    /// <param name="haveTablesChanged">Whether the set of tables that this node can send has changed since this round was built.</param>
    public WatermarkRound Next(List<CollectedWatermark> watermarks, bool haveTablesChanged)
    {
        long[] times = [.. watermarks.Select(static watermark => watermark.FreshAsOfUs)];
        Array.Sort(times);
        long median = times.Length == 0 ? 0 : times[times.Length / 2];
        (bool isSameSet, bool isSame) = (watermarks.Count == RowsWithValues.Length, true);
        for (int i = 0; isSameSet && i < watermarks.Count; i++)
        {
            isSameSet = watermarks[i].Incarnation == RowsWithValues[i].Content.Incarnation;
            isSame &= WatermarkValue.Of(watermarks[i], median) == RowsWithValues[i].Content;
        }

        WatermarkRound next = this with
        {
            Number = Number + 1,
            TableSetGeneration = TableSetGeneration + (isSameSet && !haveTablesChanged ? 0 : 1),
            SharedFreshAsOfUs = Array.Find(times, time => time >= median - MaxSharedTimeSpreadUs),
        };
        return isSameSet && isSame ? next : next.WithRows(watermarks, median);
    }

    private WatermarkRound WithRows(List<CollectedWatermark> watermarks, long median)
    {
        Dictionary<WatermarkValue, WatermarkRow> previousRows = RowsWithValues.ToDictionary();
        (WatermarkValue, WatermarkRow Row)[] contents = [.. watermarks.Select(watermark =>
        {
            WatermarkValue content = WatermarkValue.Of(watermark, median);
            return (content, previousRows.GetValueOrDefault(content) ?? new WatermarkRow(watermark.Table, content.ToMessage(), Number));
        })];
        return this with
        {
            RowsWithValues = contents,
            Rows = [.. contents.Select(static entry => entry.Row).OrderByDescending(static row => row.ChangedInRound)],
        };
    }

    private readonly record struct WatermarkValue(long Incarnation, long Revision, ChainHash Chain, long? OutlierTimeUs)
    {
        public static WatermarkValue Of(CollectedWatermark watermark, long median)
        {
            bool isOutlier = Math.Abs(watermark.FreshAsOfUs - median) > MaxSharedTimeSpreadUs;
            return new(watermark.Incarnation, watermark.Revision, watermark.Chain, isOutlier ? watermark.FreshAsOfUs : null);
        }

        public TableWatermark ToMessage()
        {
            TableWatermark message =
                new() { Incarnation = (ulong)Incarnation, Revision = (ulong)Revision, ChainHash = WireBytes.EncodeHash(Chain.Value) };
            if (OutlierTimeUs is { } time)
                message.TimeUs = time;
            return message;
        }
    }
}
