using Regatta.Protocol;

namespace Regatta.Cli.Input;

/// <summary>Shows a parser the next bytes of a stream, and grows until they hold a whole record. Leaves the stream open.</summary>
internal sealed class ReadBuffer(Stream source) : NonSeekableStream
{
    /// <summary>The largest value that a node can allow. With default limits, a record fits even with every byte escaped.</summary>
    public const int MaxBytes = 64 << 20;

    private const int InitialBytes = 128 << 10;

    // The unread input is _bytes[_start.._end].
    private byte[] _bytes = [];
    private int _start;
    private int _end;
    private long _bytesRead;
    private volatile bool _hasEnded;

    public override bool CanRead => true;

    /// <summary>Valid until the next fill.</summary>
    public ReadOnlyMemory<byte> Unread => _bytes.AsMemory(_start.._end);

    /// <summary>Whether the stream has no bytes after <see cref="Unread"/>. Thread-safe.</summary>
    public bool HasEnded => _hasEnded;

    public bool IsFull => _end - _start > MaxBytes;

    /// <summary>The bytes taken from the stream so far. Thread-safe.</summary>
    public long BytesRead => Volatile.Read(ref _bytesRead);

    public void Advance(int count) => _start += count;

    /// <summary>Waits for more input. A long record doubles each time, so that parsing it again and again costs linear time.</summary>
    public ValueTask FillAsync(CancellationToken token) =>
        FillAsync(Unread.Length < InitialBytes ? Unread.Length + 1 : 2 * Unread.Length, token);

    /// <summary>Reads until so many bytes are unread, the stream has ended, or the buffer is full.</summary>
    public async ValueTask FillAsync(int minBytes, CancellationToken token)
    {
        while (Unread.Length < minBytes && !_hasEnded && !IsFull)
        {
            MakeRoom();
            _end += await ReadSourceAsync(_bytes.AsMemory(_end), token);
        }
    }

    public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (Unread.IsEmpty)
            return _hasEnded ? 0 : await ReadSourceAsync(buffer, cancellationToken);
        int count = Math.Min(buffer.Length, Unread.Length);
        Unread[..count].CopyTo(buffer);
        Advance(count);
        return count;
    }

    private void MakeRoom()
    {
        if (_start > 0)
        {
            Unread.CopyTo(_bytes);
            (_start, _end) = (0, _end - _start);
        }

        if (_end == _bytes.Length)
            Array.Resize(ref _bytes, 2 * _end < MaxBytes ? Math.Max(InitialBytes, 2 * _end) : MaxBytes + 1);
    }

    private async ValueTask<int> ReadSourceAsync(Memory<byte> buffer, CancellationToken token)
    {
        int count = await source.ReadAsync(buffer, token);
        Volatile.Write(ref _bytesRead, _bytesRead + count);
        _hasEnded = count == 0;
        return count;
    }
}
