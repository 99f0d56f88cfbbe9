using System.Buffers;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Cli.Bulk.Formats;
using Regatta.Cli.Output;
using Regatta.Cli.Running;

namespace Regatta.Cli.Bulk;

/// <summary>Yields the valid records of an input with their whole keys, and collects the errors. Can be used only once.</summary>
/// <param name="keyPrefix">Is put before each key, unless the first key has it already. Can be empty.</param>
/// <param name="fromPosition">The first line or record to read, counted from 1; earlier ones are skipped.</param>
internal sealed class ImportRecordReader(ImportInput input, ByteString keyPrefix, long fromPosition, bool skipMalformed)
{
    private const int MaxStoredErrors = 100;

    private readonly List<ImportLineError> _errors = [];
    private readonly ArrayBufferWriter<byte> _wholeKey = new();
    private long _recordCount;

    /// <summary>Whether the keys have the prefix already, as those of <c>export --prefix</c> do. Null before the first record.</summary>
    private bool? _hasWholeKeys;

    public ImportInput Input => input;

    /// <summary>At most one error, or the first 100 and a final one if <c>skipMalformed</c> is set.</summary>
    public IReadOnlyList<ImportLineError> Errors => _errors;

    public long MalformedCount { get; private set; }

    /// <summary>The position of the last record, even if that was skipped or malformed.</summary>
    public long LastPosition { get; private set; }

    public bool HasEndedBeforeStart => MalformedCount == 0 && fromPosition > Math.Max(LastPosition, 1);

    /// <summary>The number of records yielded so far. Thread-safe.</summary>
    public long RecordCount => Volatile.Read(ref _recordCount);

    public ImportPreview Preview { get; } = new(input.Format);

    /// <summary>Lists the formats if the input has errors and no valid record, and so may have another format. Or empty.</summary>
    public string FormatHint { get; private set; } = "";

    /// <summary>Stops at the first error, unless <c>skipMalformed</c> is set. A record's bytes are valid only until the next.</summary>
    public async IAsyncEnumerable<ImportRecord> ReadAsync([EnumeratorCancellation] CancellationToken token)
    {
        await using IAsyncEnumerator<ParsedRecord> records = input.ReadAsync(token).GetAsyncEnumerator(token);
        while (await MoveNextAsync(records))
        {
            ParsedRecord parsed = records.Current;
            LastPosition = parsed.Position;
            if (parsed.Position < fromPosition)
                continue;
            if ((parsed.Error ?? FindKeyError(parsed.Key.Span)) is { } error)
            {
                Reject(new ImportLineError(parsed.Position, error, ExitCode.Failed), blamesFormat: parsed.Error is not null);
                if (skipMalformed)
                    continue;
                yield break;
            }

            ImportRecord record = new(GetWholeKey(parsed.Key), parsed.Value, parsed.Position);
            Preview.Add(record);
            FormatHint = "";
            Volatile.Write(ref _recordCount, _recordCount + 1);
            yield return record;
        }
    }

    private async ValueTask<bool> MoveNextAsync(IAsyncEnumerator<ParsedRecord> records)
    {
        try
        {
            return await records.MoveNextAsync();
        }
        catch (Exception e) when (e is IOException or InvalidDataException)
        {
            string message = e is InvalidDataException ? $"{input.Name}, {e.Message}" : e.Message;
            ImportLineError error = new(Math.Max(LastPosition + 1, fromPosition), message, ExitCode.Failed) { EndsInput = true };
            Reject(error, blamesFormat: e is InvalidDataException);
            return false;
        }
    }

    private string? FindKeyError(ReadOnlySpan<byte> key)
    {
        if (key.IsEmpty)
            return "the key is empty";
        bool isWholeKey = key.StartsWith(keyPrefix.Span);
        _hasWholeKeys ??= isWholeKey;
        if (isWholeKey == _hasWholeKeys)
            return null;
        // Such a file is most likely the export of more than the prefix.
        string prefix = ByteEscaping.Escape(keyPrefix.Span);
        string problem = isWholeKey ? $"begins with {prefix}, but the first key does not" : $"lacks {prefix}, but the first key has it";
        return $"the key {problem}; with --prefix, either all keys or none must begin with it";
    }

    private ReadOnlyMemory<byte> GetWholeKey(ReadOnlyMemory<byte> key)
    {
        if (_hasWholeKeys == true)
            return key;
        _wholeKey.ResetWrittenCount();
        _wholeKey.Write(keyPrefix.Span);
        _wholeKey.Write(key.Span);
        return _wholeKey.WrittenMemory;
    }

    private void Reject(ImportLineError error, bool blamesFormat)
    {
        MalformedCount++;
        if (_errors.Count < MaxStoredErrors || error.EndsInput)
            _errors.Add(error);
        if (blamesFormat && _recordCount == 0)
            FormatHint = $"the input was read as {input.Format.Name}; --format can be {ImportFormat.ListAll()}";
    }
}

/// <param name="Line">The position of the record.</param>
internal sealed record ImportLineError(long Line, string Message, int ExitCode)
{
    /// <summary>Whether nothing from <see cref="Line"/> on was read. The message then names the input and the cause's place.</summary>
    public bool EndsInput { get; init; }
}
