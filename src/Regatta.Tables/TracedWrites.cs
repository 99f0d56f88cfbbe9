using System.Diagnostics;
using Regatta.Core;

namespace Regatta.Tables;

/// <summary>
/// Remembers the distributed-tracing context of recent writes by table and revision, so that replication to other sites can continue their
/// traces. Thread-safe.
/// </summary>
/// <remarks>Nodes that run in the same process can share this static state, because a revision has the same trace on all nodes.</remarks>
public static class TracedWrites
{
    public const string SourceName = "Regatta.Tables";

    private const int MaxTraces = 1000;

    private static readonly ActivitySource Source = new(SourceName);
    private static readonly Lock Gate = new();
    private static readonly Dictionary<(Incarnation, long), ActivityContext> Traces = [];
    private static readonly Queue<(Incarnation, long)> InsertionOrder = new();

    public static void Add(Incarnation table, long revision, ActivityContext trace)
    {
        lock (Gate)
        {
            if (Traces.TryAdd((table, revision), trace))
                InsertionOrder.Enqueue((table, revision));
            if (InsertionOrder.Count > MaxTraces)
                Traces.Remove(InsertionOrder.Dequeue());
        }
    }

    /// <returns>The write's trace context, or null if the write was not traced or is too old to be remembered.</returns>
    public static ActivityContext? Find(Incarnation table, long revision)
    {
        // Fast path without the lock: usually no writes are traced.
        if (Traces.Count == 0)
            return null;
        lock (Gate)
            return Traces.TryGetValue((table, revision), out ActivityContext trace) ? trace : null;
    }

    /// <param name="baseRevision">The revision before the batch.</param>
    /// <returns>The started spans, which the caller must dispose.</returns>
    public static IReadOnlyList<Activity> StartSpans(string name, Incarnation table, long baseRevision, int count)
    {
        if (Traces.Count == 0 || !Source.HasListeners())
            return [];
        List<Activity> spans = [];
        for (long revision = baseRevision + 1; revision <= baseRevision + count; revision++)
        {
            if (Find(table, revision) is { } trace && Source.StartActivity(name, ActivityKind.Consumer, trace) is { } span)
                spans.Add(span.SetTag("regatta.revision", revision));
        }

        return spans;
    }
}
