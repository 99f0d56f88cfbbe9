using System.Text;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Reads a stream as <see cref="TextFile"/> reads a file, and yields the text as valid UTF-8, which the parsers take.</summary>
internal sealed class Utf8TextStream : NonSeekableStream
{
    private const int ChunkChars = 64 << 10;

    private readonly LineCountingStream _source;
    private readonly StreamReader _reader;
    private readonly string _name;
    private readonly Encoder _encoder = Encoding.UTF8.GetEncoder();
    private readonly char[] _chars = new char[ChunkChars];
    private readonly byte[] _bytes = new byte[Encoding.UTF8.GetMaxByteCount(ChunkChars)];
    private ReadOnlyMemory<byte> _pending;

    /// <param name="name">The input's name, for errors.</param>
    public Utf8TextStream(Stream source, string name)
    {
        (_source, _name) = (new LineCountingStream(source), name);
        _reader = TextFile.OpenReader(_source, ChunkChars);
    }

    public override bool CanRead => true;

    /// <exception cref="IOException">The input is not text.</exception>
    public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        while (_pending.IsEmpty)
        {
            int charCount = await ReadCharsAsync(cancellationToken);
            if (charCount == 0)
                return 0;
            TextFile.ThrowIfBinary(_chars.AsSpan(0, charCount), _name);
            _pending = _bytes.AsMemory(0, _encoder.GetBytes(_chars, 0, charCount, _bytes, 0, flush: false));
        }

        int count = Math.Min(buffer.Length, _pending.Length);
        _pending[..count].CopyTo(buffer);
        _pending = _pending[count..];
        return count;
    }

    protected override void Dispose(bool disposing)
    {
        _reader.Dispose();
        _source.Dispose();
        base.Dispose(disposing);
    }

    private async ValueTask<int> ReadCharsAsync(CancellationToken token)
    {
        try
        {
            return await _reader.ReadAsync(_chars, token);
        }
        catch (DecoderFallbackException e)
        {
            throw TextFile.NotUtf8Error(_name, _source.GetLine(e.Index));
        }
    }

    /// <summary>A decoder reports an invalid byte only by its index in the last chunk.</summary>
    private sealed class LineCountingStream(Stream source) : NonSeekableStream
    {
        private const int MaxMarkBytes = 4;

        private ReadOnlyMemory<byte> _lastChunk;
        private long _lineAtLastChunk = 1;
        private long _lineAtEnd = 1;

        public override bool CanRead => true;

        public long GetLine(int index) => _lineAtLastChunk + _lastChunk.Span[..Math.Clamp(index, 0, _lastChunk.Length)].Count((byte)'\n');

        public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
        {
            // A reader sees a byte order mark only if its first chunk has all of it.
            int minBytes = _lastChunk.IsEmpty ? MaxMarkBytes : 1;
            _lastChunk = buffer[..await source.ReadAtLeastAsync(buffer, minBytes, throwOnEndOfStream: false, cancellationToken)];
            _lineAtLastChunk = _lineAtEnd;
            _lineAtEnd += _lastChunk.Span.Count((byte)'\n');
            return _lastChunk.Length;
        }
    }
}
