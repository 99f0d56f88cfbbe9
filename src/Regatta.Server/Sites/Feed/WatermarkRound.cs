using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// A table's latest freshness watermark: <c>Revision</c> includes all writes committed before <c>TimeUs</c>, in microseconds.
/// </summary>
internal readonly record struct KnownWatermark(string Table, long Incarnation, long Revision, ChainHash Chain, long TimeUs);

/// <summary>One table's freshness watermark, ready to be sent to followers.</summary>
/// <param name="ChangedIn">The number of the collection round in which the watermark last changed.</param>
internal sealed record WatermarkRow(string Table, TableWatermark Watermark, long ChangedIn);

/// <summary>The freshness watermarks of all tables that this node can send, collected once for all follower streams. Immutable.</summary>
internal sealed record WatermarkRound(ByteString History)
{
    /// <summary>
    /// Watermarks whose times are within this many microseconds of the median are sent with one shared timestamp. Outliers keep their own
    /// timestamps, so that a stuck table does not make the others look stale.
    /// </summary>
    /// <remarks>
    /// Even among healthy tables, the times differ by up to one Raft heartbeat interval plus one cycle of collecting watermarks.
    /// </remarks>
    private const long SpreadUs = 500_000;

    public long Number { get; private init; }

    /// <summary>
    /// A counter that increases whenever a table's watermark is added or removed, or the set of tables that this node can send to followers
    /// changes.
    /// </summary>
    public long Generation { get; private init; }

    /// <summary>
    /// The shared timestamp, in microseconds. Watermarks with similar times are all sent with the earliest of those times.
    /// </summary>
    public long TimeUs { get; private init; }

    /// <summary>One row per table, with the most recently changed first.</summary>
    public ImmutableArray<WatermarkRow> Rows { get; private init; } = [];

    /// <summary>The latest epoch that this node knows of. A change of epoch also increases <see cref="Generation"/>.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>The reason why this node does not serve followers, or null if it serves them.</summary>
    public ServerError? Refusal { get; init; }

    /// <summary>A copy of each watermark's fields, in table order. Keeping them in one array makes it cheap to check for changes.</summary>
    private (Content Content, WatermarkRow Row)[] Contents { get; init; } = [];

    /// <summary>Builds the next round from the tables' latest watermarks.</summary>
    /// <param name="haveTablesChanged">Whether the set of tables that this node can send has changed since this round was built.</param>
    public WatermarkRound Next(List<KnownWatermark> known, bool haveTablesChanged)
    {
        long[] times = [.. known.Select(static one => one.TimeUs)];
        Array.Sort(times);
        long median = times.Length == 0 ? 0 : times[times.Length / 2];
        (bool isSameSet, bool isSame) = (known.Count == Contents.Length, true);
        for (int i = 0; isSameSet && i < known.Count; i++)
        {
            isSameSet = known[i].Incarnation == Contents[i].Content.Incarnation;
            isSame &= Content.Of(known[i], median) == Contents[i].Content;
        }

        WatermarkRound next = this with
        {
            Number = Number + 1,
            Generation = Generation + (isSameSet && !haveTablesChanged ? 0 : 1),
            TimeUs = Array.Find(times, time => time >= median - SpreadUs),
        };
        return isSameSet && isSame ? next : next.WithRows(known, median);
    }

    private WatermarkRound WithRows(List<KnownWatermark> known, long median)
    {
        Dictionary<Content, WatermarkRow> before = Contents.ToDictionary();
        (Content, WatermarkRow Row)[] contents = [.. known.Select(one =>
        {
            Content content = Content.Of(one, median);
            return (content, before.GetValueOrDefault(content) ?? new WatermarkRow(one.Table, content.ToMessage(), Number));
        })];
        return this with
        {
            Contents = contents,
            Rows = [.. contents.Select(static one => one.Row).OrderByDescending(static row => row.ChangedIn)],
        };
    }

    /// <summary>The fields of a <see cref="TableWatermark"/> message, as an immutable struct for comparisons.</summary>
    private readonly record struct Content(long Incarnation, long Revision, ChainHash Chain, long? OwnTimeUs)
    {
        public static Content Of(KnownWatermark known, long median) =>
            new(known.Incarnation, known.Revision, known.Chain, Math.Abs(known.TimeUs - median) > SpreadUs ? known.TimeUs : null);

        public TableWatermark ToMessage()
        {
            TableWatermark message =
                new() { Incarnation = (ulong)Incarnation, Revision = (ulong)Revision, ChainHash = WireBytes.Hash(Chain.Value) };
            if (OwnTimeUs is { } time)
                message.TimeUs = time;
            return message;
        }
    }
}
