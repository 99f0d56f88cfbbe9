using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Reads the input of <c>import</c>, one key-value record per line. An instance can be used only once. <see cref="BytesRead"/> and
/// <see cref="LinesRead"/> are safe to read from any thread.
/// </summary>
/// <param name="fromLine">The first line to parse, counted from 1; earlier lines are skipped.</param>
/// <param name="keyPrefix">Is put before each key. Can be empty.</param>
internal sealed class ImportRecordReader(Stream input, ByteString keyPrefix, long fromLine, bool skipMalformed)
{
    // Limits the line length, so that a file without line breaks cannot exhaust memory. The largest value still fits easily, even with
    // every byte escaped as \u00NN.
    private const int MaxLineBytes = 64 << 20;

    private const int MaxStoredErrors = 100;

    private readonly List<ImportLineError> _errors = [];
    private byte[] _buffer = new byte[256 << 10];

    // _unreadStart <= _newlineScanOffset <= _unreadEnd. The unread input is _buffer[_unreadStart.._unreadEnd], and it has no line break
    // before _newlineScanOffset.
    private int _unreadStart;
    private int _newlineScanOffset;
    private int _unreadEnd;
    private long _lineNumber;
    private long _bytesRead;
    private bool _isInsideLine;
    private volatile bool _hasInputEnded;

    public long BytesRead => Volatile.Read(ref _bytesRead);

    public bool HasInputEnded => _hasInputEnded;

    /// <summary>The errors for malformed lines. Holds at most one error, or the first 100 if <c>skipMalformed</c> is set.</summary>
    public IReadOnlyList<ImportLineError> Errors => _errors;

    /// <summary>The number of lines read so far, including skipped ones.</summary>
    public long LinesRead => Volatile.Read(ref _lineNumber);

    public long MalformedCount { get; private set; }

    public ImportLineParser Current { get; } = new(keyPrefix);

    private bool IsStoppedByMalformedLine => MalformedCount > 0 && !skipMalformed;

    /// <summary>Yields records until the input ends. Stops at the first malformed line, unless <c>skipMalformed</c> is set.</summary>
    public async IAsyncEnumerable<PutRecord> ReadAsync([EnumeratorCancellation] CancellationToken token)
    {
        while (await FillBufferAsync(token))
        {
            while (TryRead())
                yield return new PutRecord(_lineNumber, ByteString.CopyFrom(Current.Key.Span), ByteString.CopyFrom(Current.Value.Span));
        }
    }

    /// <summary>Waits for more input. Call it first, and whenever <see cref="TryRead"/> returns false.</summary>
    /// <returns>False if there are no more records.</returns>
    public async ValueTask<bool> FillBufferAsync(CancellationToken token)
    {
        if (_hasInputEnded || IsStoppedByMalformedLine)
            return false;
        _buffer.AsSpan(_unreadStart.._unreadEnd).CopyTo(_buffer);
        (_unreadStart, _newlineScanOffset, _unreadEnd) = (0, _newlineScanOffset - _unreadStart, _unreadEnd - _unreadStart);
        if (_unreadEnd == _buffer.Length)
            Array.Resize(ref _buffer, 2 * _unreadEnd < MaxLineBytes ? 2 * _unreadEnd : MaxLineBytes + 1);
        int count = await input.ReadAsync(_buffer.AsMemory(_unreadEnd), token);
        _unreadEnd += count;
        _hasInputEnded = count == 0;
        return true;
    }

    /// <summary>Parses the next buffered record into <see cref="Current"/>, without allocating.</summary>
    public bool TryRead()
    {
        for (bool isContinuation = _isInsideLine; !IsStoppedByMalformedLine && TryReadLine(out ReadOnlySpan<byte> line);
            isContinuation = _isInsideLine)
        {
            if (!isContinuation && TryParseLine(line))
                return true;
        }
        return false;
    }

    private bool TryReadLine(out ReadOnlySpan<byte> line)
    {
        int newlineIndex = _buffer.AsSpan(_newlineScanOffset.._unreadEnd).IndexOf((byte)'\n');
        _newlineScanOffset = newlineIndex < 0 ? _unreadEnd : _newlineScanOffset + newlineIndex;
        line = _buffer.AsSpan(_unreadStart.._newlineScanOffset);
        // Without a line break, wait for more input, unless the input has ended or the line is already too long. An overlong line is
        // returned in pieces: the caller reports an error for the first piece and skips the others.
        if (newlineIndex >= 0)
            _newlineScanOffset++;
        else if (line.IsEmpty || !(_hasInputEnded || line.Length > MaxLineBytes))
            return false;
        _isInsideLine = newlineIndex < 0;
        _bytesRead += _newlineScanOffset - _unreadStart;
        _unreadStart = _newlineScanOffset;
        return true;
    }

    private bool TryParseLine(ReadOnlySpan<byte> line)
    {
        _lineNumber++;
        if (_lineNumber < fromLine)
            return false;
        if (line.Length > MaxLineBytes)
            return RejectLine($"the line is longer than {MaxLineBytes >> 20} MiB");
        if (_lineNumber == 1 && line.StartsWith("\uFEFF"u8))
            line = line["\uFEFF"u8.Length..];
        line = line.Trim(" \t\r"u8);
        return !line.IsEmpty && (Current.ParseOrGetError(line) is not { } error || RejectLine(error));
    }

    private bool RejectLine(string error)
    {
        MalformedCount++;
        if (_errors.Count < MaxStoredErrors)
            _errors.Add(new ImportLineError(_lineNumber, error, ExitCode.Failed));
        return false;
    }
}

internal sealed record ImportLineError(long Line, string Message, int ExitCode);
