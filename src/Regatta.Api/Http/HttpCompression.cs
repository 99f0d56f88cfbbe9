using System.Buffers;
using System.IO.Compression;
using System.IO.Pipelines;
using Microsoft.AspNetCore.Http;
using Microsoft.Net.Http.Headers;
using Regatta.Protocol;

namespace Regatta.Api.Http;

/// <summary>
/// Compresses large responses with gzip, if the client accepts it. Never use it for a response that carries a credential, which the
/// compressed size could reveal (BREACH).
/// </summary>
/// <remarks>
/// ASP.NET Core's middleware keeps a compressor, outside all budgets, for as long as a client takes to read. Here it is freed before the
/// first wait.
/// </remarks>
internal static class HttpCompression
{
    private const int MinBytes = 4 << 10;
    private const string Gzip = "gzip";

    // Level 1 has only fixed Huffman codes, which save nothing on hex digits or base64.
    private static readonly ZLibCompressionOptions Options = new() { CompressionLevel = 2 };

    /// <summary>Returns whether to compress a body of about this size. Adds to Vary if that depends on the request.</summary>
    public static bool NegotiateGzip(HttpContext http, long bytes)
    {
        if (bytes < MinBytes)
            return false;
        AddVary(http.Response);
        if (HttpMethods.IsHead(http.Request.Method))
            return false;
        IList<StringWithQualityHeaderValue> accepted = http.Request.GetTypedHeaders().AcceptEncoding;
        double quality = QualityOf(accepted, Gzip) ?? QualityOf(accepted, "*") ?? 0;
        return quality > 0 && quality >= (QualityOf(accepted, "identity") ?? QualityOf(accepted, "*") ?? 0);

        static double? QualityOf(IList<StringWithQualityHeaderValue> accepted, string name)
        {
            if (accepted.FirstOrDefault(coding => coding.Value.Equals(name, StringComparison.OrdinalIgnoreCase)) is not { } match)
                return null;
            return match.Quality ?? 1;
        }
    }

    /// <summary>Gives a 304 the Vary and the form of the ETag that the client's copy has.</summary>
    public static void SetNotModifiedHeaders(HttpContext http)
    {
        AddVary(http.Response);
        if (http.Request.GetTypedHeaders().IfNoneMatch.Any(etag => etag.IsWeak && etag.Tag == http.Response.Headers.ETag.ToString()))
            WeakenETag(http.Response);
    }

    /// <summary>Sends a whole body of text, compressed or not.</summary>
    public static Task SendAsync(HttpContext http, ReadOnlyMemory<byte> body)
    {
        if (NegotiateGzip(http, body.Length))
            return CompressAsync(http, body, static (gzip, bytes) => gzip.Write(bytes.Span));
        http.Response.ContentLength = body.Length;
        return http.Response.Body.WriteAsync(body, http.RequestAborted).AsTask();
    }

    /// <summary>Sends a whole body for which <see cref="NegotiateGzip"/> has returned true.</summary>
    public static async Task CompressAsync<T>(HttpContext http, T body, Action<Stream, T> write)
    {
        HttpResponse response = http.Response;
        response.Headers.ContentEncoding = Gzip;
        response.ContentLength = null;
        WeakenETag(response);
        await response.StartAsync(http.RequestAborted);
        Compress(response.BodyWriter, body, write);
        await response.BodyWriter.FlushAsync(http.RequestAborted);
    }

    private static void Compress<T>(PipeWriter output, T body, Action<Stream, T> write)
    {
        using ResponseBufferStream target = new(output);
        using GZipStream gzip = new(target, Options);
        write(gzip, body);
    }

    private static void AddVary(HttpResponse response) =>
        response.Headers.AppendCommaSeparatedValues(HeaderNames.Vary, HeaderNames.AcceptEncoding);

    // A strong ETag promises the same bytes (RFC 9110, section 8.8.1).
    private static void WeakenETag(HttpResponse response)
    {
        if (response.Headers.ETag.ToString() is ['"', ..] strongTag)
            response.Headers.ETag = "W/" + strongTag;
    }

    /// <summary>Writes to the response's buffer, and never waits for the client.</summary>
    private sealed class ResponseBufferStream(PipeWriter output) : NonSeekableStream
    {
        public override bool CanWrite => true;

        public override void Write(byte[] buffer, int offset, int count) => output.Write(buffer.AsSpan(offset, count));

        public override void Flush()
        {
        }
    }
}
