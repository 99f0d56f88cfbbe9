using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Bulk;

/// <summary>
/// An append-only list of records in a temporary file, which disappears with the process. A list that fits into the write buffer needs no
/// file. Not thread-safe.
/// </summary>
internal sealed class RecordFile(string directory) : IDisposable
{
    public const int BufferBytes = 128 << 10;

    private FileStream? _file;
    private byte[] _buffer = new byte[BufferBytes];
    private int _buffered;
    private long _flushed;

    /// <summary>The offset of the next record.</summary>
    public long Length => _flushed + _buffered;

    public long Count { get; private set; }

    /// <summary>The memory that one reader can need.</summary>
    public int MaxReaderBytes => _buffer.Length;

    /// <exception cref="CommandException">The directory is full, or cannot be written.</exception>
    public void Append(in StoredRecord record)
    {
        if (record.MaxEncodedBytes > _buffer.Length - _buffered)
            Flush();
        if (record.MaxEncodedBytes > _buffer.Length)
            _buffer = new byte[record.MaxEncodedBytes];
        record.Write(_buffer, ref _buffered);
        Count++;
    }

    /// <summary>Yields all records. Each is valid only until the next one is read.</summary>
    public IEnumerable<StoredRecord> Read() => Read(0, Length);

    /// <summary>Yields the records between two offsets. Each is valid only until the next one is read.</summary>
    public IEnumerable<StoredRecord> Read(long start, long end)
    {
        // window[..filled] holds the bytes from `start` on.
        byte[] window = [];
        for (int offset = 0, filled = 0; start + offset < end;)
        {
            int available = filled - offset;
            int needed = available < StoredRecord.MaxHeaderBytes ? BufferBytes : StoredRecord.MaxEncodedBytesAt(window, offset);
            if (needed <= available || start + filled == end)
            {
                yield return StoredRecord.Read(window, ref offset);
                continue;
            }
            (start, offset) = (start + offset, 0);
            filled = (int)Math.Min(Math.Max(needed, BufferBytes), end - start);
            if (filled > window.Length)
                window = new byte[filled];
            Fill(window.AsSpan(0, filled), start);
        }
    }

    public void Dispose() => _file?.Dispose();

    private void Fill(Span<byte> target, long position)
    {
        while (!target.IsEmpty && position < _flushed)
        {
            int count = RandomAccess.Read(_file!.SafeFileHandle, target, position);
            target = count > 0 ? target[count..] : throw new EndOfStreamException($"a temporary file in {directory} was truncated");
            position += count;
        }
        if (!target.IsEmpty)
            _buffer.AsSpan((int)(position - _flushed), target.Length).CopyTo(target);
    }

    private void Flush()
    {
        try
        {
            _file ??= FileModes.CreateTemporary(directory);
            RandomAccess.Write(_file.SafeFileHandle, _buffer.AsSpan(0, _buffered), _flushed);
            (_flushed, _buffered) = (Length, 0);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"cannot write a temporary file in {directory}: {e.Message.TrimEnd('.')}; nothing was changed",
                "set TMPDIR to a directory on a disk that has room for twice the input");
        }
    }
}
