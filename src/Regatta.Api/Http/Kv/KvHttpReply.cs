using System.Buffers;
using System.Net.Mime;
using System.Text.Json;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Transport;
using Regatta.Server.Calls;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// An HTTP response before serialization. Serialization is deferred so that memory can be reserved for it first. Immutable.
/// </summary>
/// <param name="Body">The raw bytes of a stored value, an object that <see cref="KvJson"/> can serialize, or null for no body.</param>
internal sealed record KvHttpReply(int Status, object? Body, long EstimatedBodyBytes = 0) : INonProtobufReply
{
    public static readonly KvHttpReply NotModified = new(StatusCodes.Status304NotModified, Body: null);

    public string? ETag { get; init; }

    public long? Revision { get; init; }

    public long? TtlSeconds { get; init; }

    /// <summary>The content type of a raw value. If null, the value's bytes determine whether it is sent as text or binary.</summary>
    public string? ContentType { get; init; }

    public static KvHttpReply OfValue(ReadOnlyMemory<byte> value) => new(StatusCodes.Status200OK, value, value.Length);

    public static KvHttpReply Of(Problem problem) => new(problem.Status, problem);

    public static KvHttpReply Of(WriteResult write) =>
        new(StatusCodes.Status200OK, new Written(write.Header.Revision)) { Revision = write.Header.Revision };

    /// <param name="metadata">The call's gRPC trailers, which are sent as HTTP headers with the same names.</param>
    public async Task SendAsync(HttpContext http, IEnumerable<Metadata.Entry> metadata)
    {
        if (http.RequestAborted.IsCancellationRequested)
            return;
        HttpResponse response = http.Response;
        response.StatusCode = Status;
        response.Headers.ETag = ETag;
        response.Headers[HttpParameter.RevisionHeader.Name] = Revision?.ToString();
        if (TtlSeconds is { } ttl)
            response.Headers[HttpParameter.TtlHeader.Name] = ttl.ToString();
        foreach (Metadata.Entry entry in metadata.Where(static trailer => !trailer.IsBinary))
            response.Headers[entry.Key] = entry.Value;
        if (Status == StatusCodes.Status401Unauthorized)
            response.Headers.WWWAuthenticate = "Bearer";
        if (Status is StatusCodes.Status429TooManyRequests or StatusCodes.Status503ServiceUnavailable)
            response.Headers.RetryAfter = "1";
        if (Status == StatusCodes.Status304NotModified)
            HttpCompression.SetNotModifiedHeaders(http);

        bool sendsBody = !HttpMethods.IsHead(http.Request.Method);
        if (Body is ReadOnlyMemory<byte> value)
        {
            response.ContentType = ContentType
                ?? (Utf8Text.Of(value) is null ? MediaTypeNames.Application.Octet : HttpBodies.TextContentType);
            response.ContentLength = value.Length;
            // Binary values are often compressed already.
            if (response.ContentType == HttpBodies.TextContentType && HttpCompression.NegotiateGzip(http, value.Length))
                await HttpCompression.CompressAsync(http, value, static (gzip, text) => gzip.Write(text.Span));
            else if (sendsBody)
                await response.BodyWriter.WriteAsync(value, http.RequestAborted);
        }
        else if (Body is not null)
        {
            response.ContentType = Body is Problem ? MediaTypeNames.Application.ProblemJson : HttpBodies.JsonContentType;
            if (HttpCompression.NegotiateGzip(http, EstimatedBodyBytes))
                await HttpCompression.CompressAsync(http, Body, WriteJson);
            else if (sendsBody)
                await WriteJsonAsync(response, Body, http.RequestAborted);
        }
    }

    private static void WriteJson(Stream target, object body)
    {
        using (Utf8JsonWriter json = new(new WriteThroughBuffer(target), new() { Encoder = KvJson.RelaxedEscaping.Options.Encoder }))
            JsonSerializer.Serialize(json, body, body.GetType(), KvJson.RelaxedEscaping);
        target.Write("\n"u8);
    }

    private static async Task WriteJsonAsync(HttpResponse response, object body, CancellationToken cancellationToken)
    {
        // Start the response first, because until then the web server keeps a second copy of everything that is written.
        await response.StartAsync(cancellationToken);
        await JsonSerializer.SerializeAsync(response.BodyWriter, body, body.GetType(), KvJson.RelaxedEscaping, cancellationToken);
        response.BodyWriter.Write("\n"u8);
    }

    /// <summary>Passes JSON on as it is written. Given a stream, the serializer would collect each large value first.</summary>
    private sealed class WriteThroughBuffer(Stream target) : IBufferWriter<byte>
    {
        private byte[] _buffer = new byte[8 << 10];

        public void Advance(int count) => target.Write(_buffer, 0, count);

        public Memory<byte> GetMemory(int sizeHint = 0) => sizeHint <= _buffer.Length ? _buffer : _buffer = new byte[sizeHint];

        public Span<byte> GetSpan(int sizeHint = 0) => GetMemory(sizeHint).Span;
    }
}
