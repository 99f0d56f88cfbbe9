using System.Buffers;
using System.Buffers.Binary;
using System.Globalization;
using System.IO.Pipelines;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Protocol.Parsing;

namespace Regatta.Api.Transport;

/// <summary>
/// A fast path for Range and Put that bypasses routing and the gRPC library, but uses the same <see cref="RpcMethodMiddleware"/>. It
/// handles requests that are small, well-formed, uncompressed and fully received, and leaves all others to the gRPC library. Thread-safe
/// once all methods are added.
/// </summary>
internal sealed class UnaryGrpcFastPath(PortCallPolicy port, ClientConnections connections) : IParseMemoryBudget
{
    private const string ContentType = "application/grpc";

    // The size of the prefix of each gRPC message: a 1-byte compression flag and a 4-byte message length.
    private const int FrameHeaderBytes = 5;

    private readonly List<(string Path, Func<HttpContext, DateTime, RequestDelegate, Task> Serve)> _methods = [];
    private readonly long _maxRequestBytes = Math.Min(CallMemoryTracker.MinChargeBytes, connections.Limits.MaxRequestBytes);

    public void Add<TRequest, TResponse>(
        Method<TRequest, TResponse> method, RpcMethodMiddleware guarded, UnaryServerMethod<TRequest, TResponse> handler)
        where TRequest : class
        where TResponse : class
    {
        Func<HttpContext, (TRequest Request, DateTime Deadline), Task> serve = async (http, state) =>
        {
            RawGrpcCallContext call = new(http, method.FullName, state.Deadline);
            IMessage reply;
            try
            {
                reply = (IMessage)await guarded.RunAsync(handler, state.Request, call);
            }
            catch (RpcException e)
            {
                GrpcServerBuilder.AddMetadata(http.Response.Headers, call.ResponseTrailers);
                await GrpcServerBuilder.SendErrorAsync(http, e);
                return;
            }

            http.Response.ContentType = ContentType;
            await http.Response.StartAsync(CancellationToken.None);
            WriteResponse(http, reply, call.ResponseTrailers);
        };
        _methods.Add((method.FullName, (http, deadline, fallback) =>
            TryParseRequest(http.Request.BodyReader, method.RequestMarshaller) is { } request
                ? CallMemoryTracker.TrackAsync(port, http, (request, deadline), serve, GrpcServerBuilder.SendErrorAsync)
                : fallback(http)));
    }

    public Task ServeAsync(HttpContext http, RequestDelegate fallback)
    {
        HttpRequest request = http.Request;
        foreach ((string path, Func<HttpContext, DateTime, RequestDelegate, Task> serve) in _methods)
        {
            if (path == request.Path.Value && IsEligible(request) && DeadlineOf(request.Headers.GrpcTimeout) is { } deadline)
                return serve(http, deadline, fallback);
        }

        return fallback(http);
    }

    private static void WriteResponse(HttpContext http, IMessage reply, Metadata metadata)
    {
        ReplyWriter message = new(reply);
        PipeWriter output = http.Response.BodyWriter;
        Span<byte> header = output.GetSpan(FrameHeaderBytes);
        header[0] = 0;
        BinaryPrimitives.WriteInt32BigEndian(header[1..], message.Length);
        output.Advance(FrameHeaderBytes);
        message.WriteTo(output);
        IHeaderDictionary trailers = ((IHttpResponseTrailersFeature)http.Features[typeof(IHttpResponseTrailersFeature)]!).Trailers;
        GrpcServerBuilder.AddMetadata(trailers, metadata);
        trailers.GrpcStatus = "0";
    }

    private bool IsEligible(HttpRequest request)
    {
        bool isGrpc = HttpMethods.IsPost(request.Method) && HttpProtocol.IsHttp2(request.Protocol) && request.ContentType == ContentType;
        if (!isGrpc)
            return false;

        bool isUncompressed = request.Headers.GrpcEncoding.Count == 0;
        return isUncompressed && (request.ContentLength ?? 0) <= _maxRequestBytes;
    }

    /// <summary>Advances past the header of a gRPC message. Returns false unless exactly one uncompressed message follows.</summary>
    private static bool TrySkipFrameHeader(ref SequenceReader<byte> frame)
    {
        bool isUncompressed = frame.IsNext(0, advancePast: true);
        if (!isUncompressed)
            return false;
        return frame.TryReadBigEndian(out int length) && length == frame.Remaining;
    }

    /// <returns>Null if the value is malformed or uses a rare unit (minutes or hours). The gRPC library then handles the request.</returns>
    private DateTime? DeadlineOf(string? timeout)
    {
        if (timeout is null)
            return DateTime.MaxValue;
        long nanoseconds = timeout switch { [.., 'S'] => 1_000_000_000, [.., 'm'] => 1_000_000, [.., 'u'] => 1000, [.., 'n'] => 1, _ => 0 };
        if (nanoseconds > 0 && int.TryParse(timeout.AsSpan()[..^1], NumberStyles.None, provider: null, out int count) && count > 0)
            return connections.Time.GetUtcNow().UtcDateTime.AddTicks(count * nanoseconds / TimeSpan.NanosecondsPerTick);
        return null;
    }

    private T? TryParseRequest<T>(PipeReader body, Marshaller<T> marshaller)
        where T : class
    {
        T? request = null;
        try
        {
            if (!body.TryRead(out ReadResult read))
                return null;
            try
            {
                SequenceReader<byte> frame = new(read.Buffer);
                if (read.IsCompleted && frame.Length <= _maxRequestBytes && TrySkipFrameHeader(ref frame))
                    request = MemoryLimitedParser.Parse(
                        marshaller.ContextualDeserializer, new BytesDeserializationContext(frame.UnreadSequence), this);
            }
            finally
            {
                body.AdvanceTo(request is null ? read.Buffer.Start : read.Buffer.End);
            }
        }
        catch (Exception e) when (e is IOException or InvalidDataException or OperationCanceledException)
        {
            // The message is malformed or takes much memory, or the stream is broken. The gRPC library handles all these cases.
        }

        return request;
    }

    void IParseMemoryBudget.SetChargedBytes(long bytes)
    {
        if (bytes > CallMemoryTracker.MinChargeBytes + RequestExpansionBudget.FreeAllowanceBytes)
            throw new InvalidDataException("the request needs a memory reservation");
    }
}
