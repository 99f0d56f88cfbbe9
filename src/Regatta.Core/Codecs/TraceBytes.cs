using System.Diagnostics;

namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes a distributed tracing context (trace id and span id) for the Raft log and for messages between sites. A decoded context is
/// always marked as sampled.
/// </summary>
public static class TraceBytes
{
    public const int Length = TraceLength + 8;

    private const int TraceLength = 16;

    /// <param name="target">The destination, which must hold at least <see cref="Length"/> bytes.</param>
    public static void Write(ActivityContext trace, Span<byte> target)
    {
        trace.TraceId.CopyTo(target[..TraceLength]);
        trace.SpanId.CopyTo(target[TraceLength..Length]);
    }

    /// <param name="bytes">The encoded trace id and span id, <see cref="Length"/> bytes in total.</param>
    public static ActivityContext Read(ReadOnlySpan<byte> bytes) => new(
        ActivityTraceId.CreateFromBytes(bytes[..TraceLength]), ActivitySpanId.CreateFromBytes(bytes[TraceLength..Length]),
        ActivityTraceFlags.Recorded, traceState: null, isRemote: true);
}
