namespace Regatta.Protocol.Compression;

/// <summary>Passes reads through and remembers the last eight bytes, so that <c>GzipDecoder</c> can check the gzip trailer.</summary>
internal sealed class TailStream(Stream source) : SequentialStream
{
    public const int TailLength = 8;

    private readonly byte[] _tail = new byte[TailLength];

    /// <summary>The last eight bytes read. Valid only once at least eight bytes have been read.</summary>
    public ReadOnlySpan<byte> Tail => _tail;

    public long TotalLength { get; private set; }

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
        TotalLength += read;
        int kept = Math.Min(read, TailLength);
        _tail.AsSpan(kept).CopyTo(_tail);
        buffer[(read - kept)..read].CopyTo(_tail.AsSpan(TailLength - kept));
        return read;
    }

    public override int Read(byte[] buffer, int offset, int count) => Read(buffer.AsSpan(offset, count));
}
