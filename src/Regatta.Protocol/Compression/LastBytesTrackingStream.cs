namespace Regatta.Protocol.Compression;

/// <summary>Passes reads through and remembers the last eight bytes, so that <c>GzipDecoder</c> can check the gzip trailer.</summary>
internal sealed class LastBytesTrackingStream(Stream source) : NonSeekableStream
{
    public const int TailLength = 8;

    private readonly byte[] _tail = new byte[TailLength];

    /// <summary>The last eight bytes read. Valid only once at least eight bytes have been read.</summary>
    public ReadOnlySpan<byte> Tail => _tail;

    public long TotalBytesRead { get; private set; }

    public override bool CanRead => true;

    public void SkipToEnd()
    {
        Span<byte> skipped = stackalloc byte[1024];
        while (Read(skipped) > 0)
        {
        }
    }

    public override int Read(Span<byte> buffer)
    {
        int read = source.Read(buffer);
        TotalBytesRead += read;
        int tailBytes = Math.Min(read, TailLength);
        _tail.AsSpan(tailBytes).CopyTo(_tail);
        buffer[(read - tailBytes)..read].CopyTo(_tail.AsSpan(TailLength - tailBytes));
        return read;
    }

    public override int Read(byte[] buffer, int offset, int count) => Read(buffer.AsSpan(offset, count));
}
