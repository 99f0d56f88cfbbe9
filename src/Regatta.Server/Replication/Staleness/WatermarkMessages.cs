using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Freshness;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Staleness;

/// <summary>Messages contain ages instead of times, since the clocks of machines are not compared.</summary>
internal sealed class WatermarkMessages(ServedTables tables, Guid history, TimeProvider time)
{
    private const long MicrosecondsPerSecond = 1_000_000;

    // Watermarks older than a year are ignored. They are useless, and a very large age could overflow.
    private const ulong MaxAgeUs = 365UL * 24 * 3600 * MicrosecondsPerSecond;

    private readonly ByteString _historyId = CommandProtoMapper.Id(history);

    /// <summary>Returns the watermarks of all tables on this node.</summary>
    /// <param name="receivedAt">
    /// When the request was received. The reply gives each watermark's age at this time. The requester treats that as the age when it sent
    /// the request, which was earlier, so it never underestimates the staleness.
    /// </param>
    public ProbeResponse EncodeLatest(long receivedAt)
    {
        List<(ServedTable, FreshnessWatermark)> watermarks = [];
        foreach (ServedTable table in tables.Snapshot.Tables)
        {
            if (table.Freshness.Latest is { } latest)
                watermarks.Add((table, latest));
        }

        return Encode(watermarks, receivedAt);
    }

    /// <inheritdoc cref="EncodeLatest(long)"/>
    public ProbeResponse Encode(IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)> watermarks, long receivedAt)
    {
        ProbeResponse reply = new() { HistoryId = _historyId };
        foreach ((ServedTable table, FreshnessWatermark watermark) in watermarks)
            reply.Tables.Add(CreateRow(table, watermark, receivedAt));
        return reply;
    }

    /// <summary>
    /// Updates the local tables' freshness watermarks from another node's reply. Ignores tables that do not exist on this node.
    /// </summary>
    /// <param name="sentAt">A timestamp taken before the request was sent.</param>
    /// <exception cref="IOException">The reply is malformed, or comes from another deployment.</exception>
    public void Apply(ProbeResponse reply, long sentAt)
    {
        if (reply.HistoryId != _historyId)
            throw new IOException("its data belongs to another deployment (the history ids differ)");
        ServedTableSet local = tables.Snapshot;
        foreach (ProbedTable row in reply.Tables)
        {
            if (row.AgeUs > MaxAgeUs || row.Revision > long.MaxValue || local.Find((long)row.Incarnation) is not { } table)
                continue;
            // Round the age up, so that the watermark never appears more recent than it is.
            long age = row.AgeUs == 0 ? 0 : (long)(row.AgeUs * ((double)time.TimestampFrequency / MicrosecondsPerSecond)) + 1;
            table.Freshness.AddLeaderSiteWatermark(
                new FreshnessWatermark((long)row.Revision, new ChainHash(WireBytes.DecodeHash(row.ChainHash)), sentAt - age));
        }
    }

    private ProbedTable CreateRow(ServedTable table, in FreshnessWatermark watermark, long receivedAt) => new()
    {
        Incarnation = (ulong)table.Incarnation.Number,
        Revision = (ulong)watermark.Revision,
        ChainHash = WireBytes.EncodeHash(watermark.Chain.Value),
        AgeUs = AgeUsAt(receivedAt, watermark),
    };

    private ulong AgeUsAt(long timestamp, in FreshnessWatermark watermark)
    {
        if (watermark.Timestamp >= timestamp)
            return 0;
        return (ulong)(time.GetElapsedTime(watermark.Timestamp, timestamp).Ticks / TimeSpan.TicksPerMicrosecond) + 1;
    }
}
