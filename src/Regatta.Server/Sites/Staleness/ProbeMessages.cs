using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Freshness;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Staleness;

/// <summary>
/// Converts freshness watermarks (the revision and time from which a table's staleness is calculated) to messages, and applies received
/// ones. Messages contain ages instead of times, since the clocks of machines are not compared.
/// </summary>
internal sealed class ProbeMessages(ServedTables tables, Guid history, TimeProvider time)
{
    private const long MicrosecondsPerSecond = 1_000_000;

    // Watermarks older than a year are ignored. They are useless, and a very large age could overflow.
    private const ulong OldestMicroseconds = 365UL * 24 * 3600 * MicrosecondsPerSecond;

    private readonly ByteString _history = CommandMessages.Id(history);

    /// <summary>Returns the watermarks of all tables on this node.</summary>
    /// <param name="received">
    /// When the request was received. The reply gives each watermark's age at this time. The requester treats that as the age when it sent
    /// the request, which was earlier, so it never underestimates the staleness.
    /// </param>
    public ProbeResponse Known(long received) => Known(received, static _ => true);

    /// <summary>Returns the freshness watermarks of only those tables that the requesting site is allowed to store.</summary>
    public ProbeResponse Known(long received, Func<string, bool> mayHave)
    {
        List<(ServedTable, FreshnessWatermark)> known = [];
        foreach (ServedTable table in tables.Snapshot.Tables)
        {
            if (table.Freshness.Latest is { } latest && mayHave(table.Name))
                known.Add((table, latest));
        }

        return Of(known, received);
    }

    /// <inheritdoc cref="Known(long)"/>
    public ProbeResponse Of(IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)> known, long received)
    {
        ProbeResponse reply = new() { HistoryId = _history };
        foreach ((ServedTable table, FreshnessWatermark watermark) in known)
            reply.Tables.Add(Row(table, watermark, received));
        return reply;
    }

    /// <summary>
    /// Updates the local tables' freshness watermarks from another node's reply. Ignores tables that do not exist on this node.
    /// </summary>
    /// <param name="asked">A timestamp taken before the request was sent.</param>
    /// <exception cref="IOException">The reply is malformed, or comes from another deployment.</exception>
    public void Take(ProbeResponse reply, long asked)
    {
        if (reply.HistoryId != _history)
            throw new IOException("its data belongs to another deployment (the history ids differ)");
        TableSnapshot here = tables.Snapshot;
        foreach (ProbedTable row in reply.Tables)
        {
            if (row.AgeUs > OldestMicroseconds || row.Revision > long.MaxValue || here.Find((long)row.Incarnation) is not { } table)
                continue;
            // Round the age up, so that the watermark never appears more recent than it is.
            long age = row.AgeUs == 0 ? 0 : (long)(row.AgeUs * ((double)time.TimestampFrequency / MicrosecondsPerSecond)) + 1;
            table.Freshness.Observe(
                new FreshnessWatermark((long)row.Revision, new ChainHash(WireBytes.HashOf(row.ChainHash)), asked - age));
        }
    }

    private ProbedTable Row(ServedTable table, in FreshnessWatermark watermark, long received) => new()
    {
        Incarnation = (ulong)table.Incarnation.Number,
        Revision = (ulong)watermark.Revision,
        ChainHash = WireBytes.Hash(watermark.Chain.Value),
        AgeUs = watermark.Timestamp >= received
            ? 0
            : (ulong)(time.GetElapsedTime(watermark.Timestamp, received).Ticks / TimeSpan.TicksPerMicrosecond) + 1,
    };
}
