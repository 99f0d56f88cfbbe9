using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Reads the input of <c>import</c>, one key-value record per line. An instance can be used only once. <see cref="BytesRead"/> and
/// <see cref="Lines"/> are safe to read from any thread.
/// </summary>
/// <param name="input">JSON lines.</param>
/// <param name="fromLine">The first line to parse, counted from 1; earlier lines are skipped.</param>
/// <param name="skipMalformed">Skip malformed lines instead of stopping at the first one.</param>
internal sealed class RecordReader(Stream input, long fromLine, bool skipMalformed)
{
    // Limits the line length, so that a file without line breaks cannot exhaust memory. The largest value still fits easily, even with
    // every byte escaped as \u00NN.
    private const int MaxLineBytes = 64 << 20;

    private const int KeptErrors = 100;

    private readonly List<LineError> _errors = [];
    private byte[] _buffer = new byte[256 << 10];

    // _start <= _searched <= _end. The unread input is _buffer[_start.._end], and it has no line break before _searched.
    private int _start;
    private int _searched;
    private int _end;
    private long _line;
    private long _bytesRead;
    private bool _isInsideLine;
    private bool _hasInputEnded;

    public long BytesRead => Volatile.Read(ref _bytesRead);

    /// <summary>The errors for malformed lines. Holds at most one error, or the first 100 if <c>skipMalformed</c> is set.</summary>
    public IReadOnlyList<LineError> Errors => _errors;

    /// <summary>The number of lines read so far, including skipped ones.</summary>
    public long Lines => Volatile.Read(ref _line);

    public long Malformed { get; private set; }

    /// <summary>The record that <see cref="TryRead"/> has found.</summary>
    public RecordLine Current { get; } = new();

    private bool IsStopped => Malformed > 0 && !skipMalformed;

    /// <summary>Yields records until the input ends. Stops at the first malformed line, unless <c>skipMalformed</c> is set.</summary>
    public async IAsyncEnumerable<PutRecord> ReadAsync([EnumeratorCancellation] CancellationToken token)
    {
        while (await FillAsync(token))
        {
            while (TryRead())
                yield return new PutRecord(_line, ByteString.CopyFrom(Current.Key.Span), ByteString.CopyFrom(Current.Value.Span));
        }
    }

    /// <summary>Waits for more input. Call it first, and whenever <see cref="TryRead"/> returns false.</summary>
    /// <returns>False if there are no more records.</returns>
    public async ValueTask<bool> FillAsync(CancellationToken token)
    {
        if (_hasInputEnded || IsStopped)
            return false;
        _buffer.AsSpan(_start.._end).CopyTo(_buffer);
        (_start, _searched, _end) = (0, _searched - _start, _end - _start);
        if (_end == _buffer.Length)
            Array.Resize(ref _buffer, 2 * _end < MaxLineBytes ? 2 * _end : MaxLineBytes + 1);
        int count = await input.ReadAsync(_buffer.AsMemory(_end), token);
        _end += count;
        _hasInputEnded = count == 0;
        return true;
    }

    /// <summary>Parses the next buffered record into <see cref="Current"/>, without allocating.</summary>
    public bool TryRead()
    {
        for (bool isRest = _isInsideLine; !IsStopped && TakeLine(out ReadOnlySpan<byte> line); isRest = _isInsideLine)
        {
            if (!isRest && Parse(line))
                return true;
        }
        return false;
    }

    private bool TakeLine(out ReadOnlySpan<byte> line)
    {
        int feed = _buffer.AsSpan(_searched.._end).IndexOf((byte)'\n');
        _searched = feed < 0 ? _end : _searched + feed;
        line = _buffer.AsSpan(_start.._searched);
        // Without a line break, wait for more input, unless the input has ended or the line is already too long. An overlong line is
        // returned in pieces: the caller reports an error for the first piece and skips the others.
        if (feed >= 0)
            _searched++;
        else if (line.IsEmpty || !(_hasInputEnded || line.Length > MaxLineBytes))
            return false;
        _isInsideLine = feed < 0;
        _bytesRead += _searched - _start;
        _start = _searched;
        return true;
    }

    private bool Parse(ReadOnlySpan<byte> line)
    {
        _line++;
        if (_line < fromLine)
            return false;
        if (line.Length > MaxLineBytes)
            return Wrong($"the line is longer than {MaxLineBytes >> 20} MiB");
        if (_line == 1 && line.StartsWith("\uFEFF"u8))
            line = line["\uFEFF"u8.Length..];
        line = line.Trim(" \t\r"u8);
        return !line.IsEmpty && (Current.TryParse(line) is not { } error || Wrong(error));
    }

    private bool Wrong(string error)
    {
        Malformed++;
        if (_errors.Count < KeptErrors)
            _errors.Add(new LineError(_line, error, ExitCode.Failed));
        return false;
    }
}

/// <summary>An input line that <c>import</c> did not write, with the reason and the resulting exit code.</summary>
internal sealed record LineError(long Line, string Message, int ExitCode);
