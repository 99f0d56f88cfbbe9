using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.Replication;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Tracks each table's freshness watermark: a revision that includes all writes committed before a known time. The replication stream sends
/// only deltas, which this class accumulates. Not thread-safe.
/// </summary>
internal sealed class ReceivedWatermarks
{
    private readonly Dictionary<ulong, TableWatermark> _tables = [];
    private ByteString _history = ByteString.Empty;
    private SiteEpoch? _epoch;
    private Watermarks _last = new();

    public void Apply(Watermarks delta)
    {
        (_last, _epoch) = (delta, delta.Epoch ?? _epoch);
        if (!delta.HistoryId.IsEmpty)
            _history = delta.HistoryId;
        foreach (ulong incarnation in delta.Withdrawn)
            _tables.Remove(incarnation);
        foreach (TableWatermark table in delta.Changed)
            _tables[table.Incarnation] = table;
    }

    /// <summary>
    /// Returns the watermarks of all tables, as of the upstream node's latest reply. A table's <c>AgeUs</c> is how old its watermark was
    /// when that node received our request.
    /// </summary>
    public ProbeResponse All()
    {
        ProbeResponse all = new() { HistoryId = _history, Epoch = _epoch };
        foreach (TableWatermark table in _tables.Values)
        {
            all.Tables.Add(new ProbedTable
            {
                Incarnation = table.Incarnation,
                Revision = table.Revision,
                ChainHash = table.ChainHash,
                AgeUs = (ulong)Math.Max(0, _last.ReceivedUs - (table.HasTimeUs ? table.TimeUs : _last.TimeUs)),
            });
        }

        return all;
    }
}
