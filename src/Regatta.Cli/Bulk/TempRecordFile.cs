using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Bulk;

/// <summary>
/// An append-only list of records in a temporary file, which disappears with the process. A list that fits into the write buffer needs no
/// file. Not thread-safe.
/// </summary>
internal sealed class TempRecordFile(string directory) : IDisposable
{
    public const int BufferBytes = 128 << 10;

    private FileStream? _file;
    private byte[] _writeBuffer = new byte[BufferBytes];
    private int _bufferedBytes;
    private long _flushedBytes;

    /// <summary>The offset of the next record.</summary>
    public long TotalBytes => _flushedBytes + _bufferedBytes;

    public long Count { get; private set; }

    /// <summary>The memory that one reader can need.</summary>
    public int MaxReaderMemoryBytes => _writeBuffer.Length;

    /// <exception cref="CommandException">The directory is full, or cannot be written.</exception>
    public void Append(in ImportRecord record)
    {
        if (record.MaxEncodedBytes > _writeBuffer.Length - _bufferedBytes)
            Flush();
        if (record.MaxEncodedBytes > _writeBuffer.Length)
            _writeBuffer = new byte[record.MaxEncodedBytes];
        record.Write(_writeBuffer, ref _bufferedBytes);
        Count++;
    }

    /// <summary>Yields all records. Each is valid only until the next one is read.</summary>
    public IEnumerable<ImportRecord> Read() => Read(0, TotalBytes);

    /// <summary>Yields the records between two offsets. Each is valid only until the next one is read.</summary>
    public IEnumerable<ImportRecord> Read(long start, long end)
    {
        // window[..filled] holds the bytes from `start` on.
        byte[] window = [];
        for (int offset = 0, filled = 0; start + offset < end;)
        {
            int available = filled - offset;
            int needed = available < ImportRecord.MaxHeaderBytes ? BufferBytes : ImportRecord.MaxEncodedBytesAt(window, offset);
            if (needed <= available || start + filled == end)
            {
                yield return ImportRecord.Read(window, ref offset);
                continue;
            }
            (start, offset) = (start + offset, 0);
            filled = (int)Math.Min(Math.Max(needed, BufferBytes), end - start);
            if (filled > window.Length)
                window = new byte[filled];
            ReadAt(window.AsSpan(0, filled), start);
        }
    }

    public void Dispose() => _file?.Dispose();

    private void ReadAt(Span<byte> target, long position)
    {
        while (!target.IsEmpty && position < _flushedBytes)
        {
            int count = RandomAccess.Read(_file!.SafeFileHandle, target, position);
            if (count == 0)
                throw new EndOfStreamException($"a temporary file in {directory} was truncated");
            target = target[count..];
            position += count;
        }
        if (!target.IsEmpty)
            _writeBuffer.AsSpan((int)(position - _flushedBytes), target.Length).CopyTo(target);
    }

    private void Flush()
    {
        try
        {
            _file ??= FileModes.CreateTemporary(directory);
            RandomAccess.Write(_file.SafeFileHandle, _writeBuffer.AsSpan(0, _bufferedBytes), _flushedBytes);
            (_flushedBytes, _bufferedBytes) = (TotalBytes, 0);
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
