using System.Diagnostics;

namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes a distributed tracing context (trace id and span id) for the Raft log and for messages between sites. A decoded context is
/// always marked as sampled.
/// </summary>
public static class TraceEncoding
{
    public const int Length = TraceIdLength + 8;

    private const int TraceIdLength = 16;

    public static void Write(ActivityContext trace, Span<byte> target)
    {
        trace.TraceId.CopyTo(target[..TraceIdLength]);
        trace.SpanId.CopyTo(target[TraceIdLength..Length]);
    }

    public static ActivityContext Read(ReadOnlySpan<byte> bytes) => new(
        ActivityTraceId.CreateFromBytes(bytes[..TraceIdLength]), ActivitySpanId.CreateFromBytes(bytes[TraceIdLength..Length]),
        ActivityTraceFlags.Recorded, traceState: null, isRemote: true);
}
