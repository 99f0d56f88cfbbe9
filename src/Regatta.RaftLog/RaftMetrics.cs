using System.Diagnostics.Metrics;

namespace Regatta.RaftLog;

internal static class RaftMetrics
{
    private static readonly Meter Meter = new("Regatta");

    public static readonly Counter<long> LogSyncs =
        Meter.CreateCounter<long>("regatta.raft.log.syncs", "{sync}", "Syncs of the Raft log (group commits)");

    public static readonly Counter<long> LogEntries =
        Meter.CreateCounter<long>("regatta.raft.log.entries", "{entry}", "Entries appended to the Raft log");

    public static readonly Counter<long> LogBytes =
        Meter.CreateCounter<long>("regatta.raft.log.bytes", "By", "Bytes of entries appended to the Raft log");

    public static readonly Histogram<double> SyncSeconds = Meter.CreateHistogram(
        "regatta.raft.log.sync.duration",
        "s",
        "Duration of one write and sync of the Raft log",
        tags: null,
        new InstrumentAdvice<double>
        {
            HistogramBucketBoundaries = [.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10],
        });

    public static readonly Counter<long> ProposedCommands =
        Meter.CreateCounter<long>("regatta.raft.commands", "{command}", "Writes proposed to the Raft log");

    public static readonly Counter<long> RefusedWrites =
        Meter.CreateCounter<long>("regatta.raft.writes.refused", "{command}", "Writes refused before they were proposed");

    public static readonly Counter<long> ApplyBatches =
        Meter.CreateCounter<long>("regatta.raft.apply.batches", "{batch}", "Write batches applied to tables");

    public static readonly Counter<long> AppliedEntries =
        Meter.CreateCounter<long>("regatta.raft.apply.entries", "{entry}", "Entries applied to tables");

    public static readonly Counter<long> ReadBarriers =
        Meter.CreateCounter<long>("regatta.raft.barriers", "{barrier}", "Leadership checks for linearizable reads");

    public static readonly Counter<long> TableFlushes =
        Meter.CreateCounter<long>("regatta.raft.flushes", "{flush}", "Tables flushed to compact their log");
}
