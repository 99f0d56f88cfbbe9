using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.Replication;

namespace Regatta.Api.RemoteSites;

/// <summary>Accumulates the watermark deltas that the replication stream sends. Not thread-safe.</summary>
internal sealed class FreshnessWatermarkTracker
{
    private readonly Dictionary<ulong, TableWatermark> _tableWatermarks = [];
    private ByteString _historyId = ByteString.Empty;
    private SiteEpoch? _epoch;
    private Watermarks _lastDelta = new();

    public void Apply(Watermarks delta)
    {
        (_lastDelta, _epoch) = (delta, delta.Epoch ?? _epoch);
        if (!delta.HistoryId.IsEmpty)
            _historyId = delta.HistoryId;
        foreach (ulong incarnation in delta.Withdrawn)
            _tableWatermarks.Remove(incarnation);
        foreach (TableWatermark table in delta.Changed)
            _tableWatermarks[table.Incarnation] = table;
    }

    /// <summary>
    /// Returns the watermarks of all tables, as of the upstream node's latest reply. A table's <c>AgeUs</c> is how old its watermark was
    /// when that node received our request.
    /// </summary>
    public ProbeResponse ToProbeResponse()
    {
        ProbeResponse response = new() { HistoryId = _historyId, Epoch = _epoch };
        foreach (TableWatermark table in _tableWatermarks.Values)
        {
            response.Tables.Add(new ProbedTable
            {
                Incarnation = table.Incarnation,
                Revision = table.Revision,
                ChainHash = table.ChainHash,
                AgeUs = (ulong)Math.Max(0, _lastDelta.ReceivedUs - (table.HasTimeUs ? table.TimeUs : _lastDelta.TimeUs)),
            });
        }

        return response;
    }
}
