using System.Buffers;
using System.IO.Pipelines;
using System.Text;
using Google.Protobuf;
using Microsoft.AspNetCore.Http;
using Regatta.Protocol;

namespace Regatta.Api.Http;

/// <summary>
/// A reply as JSON, in chunks of UTF-8. As a string, a large reply would take ten times the memory that is reserved for it.
/// </summary>
internal sealed class ChunkedJsonReply : NonSeekableStream
{
    private readonly Queue<ReadOnlyMemory<byte>> _chunks = [];
    private readonly bool _isCompact;
    private readonly bool _mayCompress;
    private bool _isInString;
    private bool _isAfterBackslash;

    /// <param name="isCompact">True to leave out the spaces between tokens.</param>
    public ChunkedJsonReply(IMessage reply, JsonFormatter formatter, bool isCompact)
    {
        _isCompact = isCompact;
        _mayCompress = MayCompress(reply);
        using StreamWriter text = new(this, new UTF8Encoding(false), bufferSize: 512, leaveOpen: true);
        formatter.Format(reply, text);
    }

    public long Bytes { get; private set; }

    public override bool CanWrite => true;

    public override void Write(byte[] buffer, int offset, int count)
    {
        byte[] chunk = new byte[count];
        int length = 0;
        foreach (byte next in buffer.AsSpan(offset, count))
        {
            _isInString ^= next == '"' && !_isAfterBackslash;
            _isAfterBackslash = next == '\\' && !_isAfterBackslash;
            if (next != ' ' || _isInString || !_isCompact)
                chunk[length++] = next;
        }

        _chunks.Enqueue(chunk.AsMemory(0, length));
        Bytes += length;
    }

    public override void Flush()
    {
    }

    /// <summary>Sends the reply as a whole response, unless the client is gone.</summary>
    public Task SendResponseAsync(HttpContext http)
    {
        if (http.RequestAborted.IsCancellationRequested)
            return Task.CompletedTask;
        (http.Response.ContentType, http.Response.ContentLength) = (HttpBodies.JsonContentType, Bytes);
        if (_mayCompress && HttpCompression.NegotiateGzip(http, Bytes))
            return HttpCompression.CompressAsync(http, _chunks, Drain);
        return WriteAsync(http, [], [], http.RequestAborted);
    }

    public Task SendStreamPartAsync(HttpContext http, string contentType, byte[] prefix, byte[] suffix, CancellationToken cancellationToken)
    {
        if (!http.Response.HasStarted)
            HttpBodies.SetStreamHeaders(http, contentType);
        return WriteAsync(http, prefix, suffix, cancellationToken);
    }

    // Lists the replies that get large and never carry a credential. A new kind of reply is therefore safe by default.
    private static bool MayCompress(IMessage reply) => reply
        is Protocol.V1.RangeResponse or Protocol.V1.TxnResponse or Protocol.Etcd.RangeResponse or Protocol.Etcd.TxnResponse
        or Protocol.V1Ext.SitesResponse or Protocol.V1Ext.RecentMetricsResponse or Protocol.V1Ext.TableLogResponse;

    private static void Drain(Stream target, Queue<ReadOnlyMemory<byte>> chunks)
    {
        while (chunks.TryDequeue(out ReadOnlyMemory<byte> chunk))
            target.Write(chunk.Span);
    }

    private async Task WriteAsync(HttpContext http, byte[] prefix, byte[] suffix, CancellationToken cancellationToken)
    {
        await http.Response.StartAsync(cancellationToken);
        PipeWriter output = http.Response.BodyWriter;
        output.Write(prefix);
        while (_chunks.TryDequeue(out ReadOnlyMemory<byte> chunk))
            output.Write(chunk.Span);
        output.Write(suffix);
        await output.FlushAsync(cancellationToken);
    }
}
