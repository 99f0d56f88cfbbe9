using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Sites.Feed;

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

    /// <summary>What the rows say, in the order of the tables. One array, so that a round without changes touches little memory.</summary>
    private (Content Content, WatermarkRow Row)[] Contents { get; init; } = [];

    /// <param name="haveTablesChanged">Other tables may be sent than in this round.</param>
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

    /// <summary>A <see cref="TableWatermark"/> as a value.</summary>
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
