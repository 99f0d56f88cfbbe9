using System.Diagnostics.Metrics;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Server.Health;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Storage.Files;
using Regatta.Tables.Disks;

namespace Regatta.Node.Metrics;

internal sealed class ResourceMetrics(
    LocalReads reads, ClientConnections clients, WatchHub watches, NodeReadiness readiness, NodeOptions options)
{
    public void AddTo(Meter meter)
    {
        meter.CreateObservableGauge("regatta_iterations", () => reads.RangeStreamLimiter.OpenCount, null, "Streamed ranges in progress.");
        meter.CreateObservableGauge(
            "regatta_disk_low",
            () => readiness.Disks.Select(static disk =>
                new Measurement<int>(disk.Level == DiskLevel.Normal ? 0 : 1, new KeyValuePair<string, object?>("node", disk.NodeId))),
            null,
            "1 if the given node's free disk space is below disk.low-water-bytes, as far as this node knows.");
        meter.CreateObservableGauge(
            "regatta_client_connections", () => clients.Limiter.OpenCount, null, "Open client connections, of gRPC and HTTP.");
        meter.CreateObservableCounter(
            "regatta_connection_refusals_total", () => clients.Limiter.RefusedCount, null, "Client calls refused at the connection limit.");
        meter.CreateObservableGauge("regatta_watches", () => watches.Limit.WatchCount, null, "Open watches, including long polls.");
        meter.CreateObservableGauge(
            "regatta_call_bytes", () => clients.ReservedBytes, null, "Memory used by client calls. Limited by limits.max-call-bytes.");
        meter.CreateObservableGauge("regatta_disk_free_bytes", () => FreeSpace.BytesAvailable(options.DataDirectory), null,
            "Free bytes on the file system of the data directory.");
        ProcessMetrics.AddTo(meter);
    }
}
