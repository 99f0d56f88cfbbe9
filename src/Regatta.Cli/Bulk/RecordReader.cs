using System.Buffers;
using System.IO.Pipelines;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Reads the input of <c>import</c>, one key-value record per line. An instance can be used only once. <see cref="BytesRead"/> is safe to
/// read from any thread.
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
    private long _line;
    private long _bytesRead;
    private bool _isInsideLine;

    public long BytesRead => Interlocked.Read(ref _bytesRead);

    /// <summary>The errors for malformed lines. Holds at most one error, or the first 100 if <c>skipMalformed</c> is set.</summary>
    public IReadOnlyList<LineError> Errors => _errors;

    /// <summary>The number of lines read so far, including skipped ones.</summary>
    public long Lines => _line;

    public long Malformed { get; private set; }

    /// <summary>Yields records until the input ends. Stops at the first malformed line, unless <c>skipMalformed</c> is set.</summary>
    public async IAsyncEnumerable<PutRecord> ReadAsync([EnumeratorCancellation] CancellationToken token)
    {
        PipeReader reader = PipeReader.Create(input, new StreamPipeReaderOptions(bufferSize: 128 << 10, leaveOpen: true));
        try
        {
            for (bool end = false; !end;)
            {
                ReadResult result = await reader.ReadAsync(token);
                ReadOnlySequence<byte> rest = result.Buffer;
                end = result.IsCompleted;
                for (bool isRest = _isInsideLine; TakeLine(ref rest, end, out ReadOnlySequence<byte> line); isRest = _isInsideLine)
                {
                    if (isRest)
                        continue;
                    if (Parse(line) is { } record)
                        yield return record;
                    else if (Malformed > 0 && !skipMalformed)
                        yield break;
                }
                reader.AdvanceTo(rest.Start, rest.End);
            }
        }
        finally
        {
            await reader.CompleteAsync();
        }
    }

    private bool TakeLine(ref ReadOnlySequence<byte> rest, bool end, out ReadOnlySequence<byte> line)
    {
        if (rest.PositionOf((byte)'\n') is { } feed)
        {
            line = rest.Slice(0, feed);
            Interlocked.Add(ref _bytesRead, line.Length + 1);
            rest = rest.Slice(rest.GetPosition(1, feed));
            _isInsideLine = false;
            return true;
        }
        // The buffer contains no line break. Wait for more input, unless the input has ended or the line is already too long. An overlong
        // line is returned in pieces: the caller reports an error for the first piece and skips the others.
        line = rest;
        if (rest.IsEmpty || !(end || rest.Length > MaxLineBytes))
            return false;
        Interlocked.Add(ref _bytesRead, line.Length);
        rest = rest.Slice(rest.End);
        _isInsideLine = true;
        return true;
    }

    private PutRecord? Parse(ReadOnlySequence<byte> line)
    {
        _line++;
        if (_line < fromLine)
            return null;
        if (line.Length > MaxLineBytes)
            return Wrong($"the line is longer than {MaxLineBytes >> 20} MiB");
        ReadOnlySpan<byte> text = line.IsSingleSegment ? line.FirstSpan : line.ToArray();
        if (_line == 1 && text.StartsWith("\uFEFF"u8))
            text = text["\uFEFF"u8.Length..];
        text = text.Trim(" \t\r"u8);
        if (text.IsEmpty)
            return null;
        string? error = RecordLine.TryParse(text, out ByteString key, out ByteString value);
        return error is null ? new PutRecord(_line, key, value) : Wrong(error);
    }

    private PutRecord? Wrong(string error)
    {
        Malformed++;
        if (_errors.Count < KeptErrors)
            _errors.Add(new LineError(_line, error, ExitCode.Failed));
        return null;
    }
}

/// <summary>An input line that <c>import</c> did not write, with the reason and the resulting exit code.</summary>
internal sealed record LineError(long Line, string Message, int ExitCode);
