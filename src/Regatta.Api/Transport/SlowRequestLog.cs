using Google.Protobuf;
using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>Logs slow reads, writes and lease calls at a bounded rate, with their keys but never their values. Thread-safe.</summary>
/// <remarks>See docs/design/architecture.md#slow-requests-and-traces.</remarks>
internal sealed partial class SlowRequestLog(TimeProvider time, ILogger<SlowRequestLog> logger)
{
    public static readonly TimeSpan Threshold = TimeSpan.FromMilliseconds(500);

    private const int MaxShownBytes = 100;

    private static readonly TimeSpan LogInterval = TimeSpan.FromSeconds(5);

    private readonly LogThrottle _throttle = new(LogInterval, time);

    /// <summary>Call this when a unary call ends that has taken at least <see cref="Threshold"/>.</summary>
    /// <param name="reply">Null if the call failed.</param>
    public void Record(IncomingGrpcCall call, object request, object? reply, StatusCode status, TimeSpan elapsed)
    {
        // Long polls, locks and elections wait on purpose.
        if (call.IsLongPoll || call.IsPreauthorized)
            return;
        if (call.Table is not { } table || !_throttle.ShouldLog(out int count))
            return;
        (CallStage stage, TimeSpan stageTime) = call.EndStages();
        long requestBytes = request is IMessage ? CallMemoryTracker.GetSize(request) : call.ContentLength;
        LogSlow(
            call.MethodName, (long)elapsed.TotalMilliseconds, (long)stageTime.TotalMilliseconds, stage, status, call.ClientName,
            call.PeerAddress, Escape(table.Span), Format(call.FirstKeys), requestBytes, CallMemoryTracker.GetSize(reply), count);
    }

    private static string Format(KeyRange? keys) => keys switch
    {
        null => "none",
        { IsSingle: true } key => $"\"{Escape(key.Start.Span)}\"",
        { Kind: KeyRangeKind.From } from => $"from \"{Escape(from.Start.Span)}\"",
        { } range => $"from \"{Escape(range.Start.Span)}\" to \"{Escape(range.End.Span)}\"",
    };

    /// <summary>A client chooses these bytes, so they must not be able to forge a line or a field.</summary>
    private static string Escape(ReadOnlySpan<byte> bytes)
    {
        byte[] shown = bytes[..Math.Min(bytes.Length, MaxShownBytes)].ToArray();
        string text = string.Concat(
            shown.Select(static octet => (char)octet is > ' ' and <= '~' and not ('"' or '\\') ? $"{(char)octet}" : $"\\x{octet:x2}"));
        return bytes.Length > MaxShownBytes ? text + "..." : text;
    }

    [LoggerMessage(
        LogLevel.Information,
        "Slow request: {Method} took {Ms} ms, {StageMs} ms of it in stage {Stage}. Status {Status}, client {Client} at {Remote}, "
        + "table {Table}, keys {Keys}, request {RequestBytes} bytes, reply {ReplyBytes} bytes. Slow requests since the last line: {Count}")]
    private partial void LogSlow(
        string method, long ms, long stageMs, CallStage stage, StatusCode status, string client, string remote, string table, string keys,
        long requestBytes, long replyBytes, int count);
}
