using System.Runtime.CompilerServices;
using System.Text.Json;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>
/// Finds the records in JSON of any size, and holds only one at a time. The text has one or more values. Each is an array of records, a
/// record, or a listing: an object with the records in "kvs", as <c>etcdctl get</c> and <c>kv get</c> print it.
/// </summary>
internal sealed class JsonDocumentSplitter(ReadBuffer text, ImportNotes notes)
{
    // Above the limit of a record's own parser, which reports a deep record without ending the import.
    private const int MaxDepth = 128;

    private static readonly string[] ListingFields = ["kvs", "header", "revision", "count", "more", "staleness_ms", "site"];

    private JsonReaderState _state = new(new JsonReaderOptions { AllowMultipleValues = true, MaxDepth = MaxDepth });
    private bool _isInArray;
    private bool _hasSeenToken;
    private long _line = 1;
    private long _recordCount;

    /// <exception cref="InvalidDataException">The text is empty or is not JSON, or a record is too large.</exception>
    public async IAsyncEnumerable<ParsedRecord> ReadAsync(JsonRecordParser parser, [EnumeratorCancellation] CancellationToken token)
    {
        while (true)
        {
            if (TryAdvance(parser, out ParsedRecord? parsed))
            {
                if (parsed is { } record)
                    yield return record;
                continue;
            }

            if (text.HasEnded)
                break;
            if (text.IsFull)
                throw new InvalidDataException($"record {_recordCount + 1}: it is larger than {ReadBuffer.MaxBytes >> 20} MiB");
            await text.FillAsync(token);
        }

        if (!_hasSeenToken)
            throw new InvalidDataException("line 1: the input is empty");
    }

    private static bool IsListingField(ref Utf8JsonReader reader)
    {
        foreach (string name in ListingFields)
        {
            if (reader.TokenType == JsonTokenType.PropertyName && !reader.ValueIsEscaped && reader.ValueTextEquals(name))
                return true;
        }

        return false;
    }

    /// <summary>Consumes a record, or a part of the structure around the records.</summary>
    /// <returns>False, with nothing consumed, if the buffer does not have all of it.</returns>
    private bool TryAdvance(JsonRecordParser parser, out ParsedRecord? record)
    {
        record = null;
        Utf8JsonReader reader = new(text.Unread.Span, text.HasEnded, _state);
        try
        {
            if (!reader.Read() || !TryConsume(ref reader, parser, out record))
                return false;
        }
        catch (JsonException e)
        {
            throw new InvalidDataException(
                $"line {e.LineNumber + 1}: this is not JSON: {JsonErrorFormatter.GetReason(e)} at column {e.BytePositionInLine + 1}", e);
        }

        (_state, _line, _hasSeenToken) = (reader.CurrentState, GetLineAt(reader.BytesConsumed), true);
        text.Advance((int)reader.BytesConsumed);
        return true;
    }

    private bool TryConsume(ref Utf8JsonReader reader, JsonRecordParser parser, out ParsedRecord? record)
    {
        record = null;
        switch (reader.TokenType)
        {
            case JsonTokenType.StartArray when !_isInArray:
            case JsonTokenType.EndArray:
                _isInArray = !_isInArray;
                return true;
            case JsonTokenType.EndObject:
                return true;
            case JsonTokenType.PropertyName:
                return TryConsumeListingField(ref reader);
            case JsonTokenType.StartObject when reader.CurrentDepth == 0:
                Utf8JsonReader firstField = reader;
                return firstField.Read() && (IsListingField(ref firstField) || TryParseRecord(ref reader, parser, out record));
            default:
                return TryParseRecord(ref reader, parser, out record);
        }
    }

    private bool TryConsumeListingField(ref Utf8JsonReader reader)
    {
        if (!IsListingField(ref reader))
        {
            string name = ByteEscaping.EscapeAndTruncate(reader.ValueSpan, 40);
            throw new InvalidDataException($"line {GetLineAt(reader.TokenStartIndex)}: {name} is not a field of a listing of keys");
        }

        if (reader.ValueTextEquals("kvs"u8))
        {
            notes.IsPartialListing = false;
            return true;
        }

        bool isMore = reader.ValueTextEquals("more"u8);
        if (!reader.TrySkip())
            return false;
        notes.IsPartialListing |= isMore && reader.TokenType == JsonTokenType.True;
        return true;
    }

    private bool TryParseRecord(ref Utf8JsonReader reader, JsonRecordParser parser, out ParsedRecord? record)
    {
        record = null;
        int start = (int)reader.TokenStartIndex;
        if (!reader.TrySkip())
            return false;
        record = parser.Parse(text.Unread.Span[start..(int)reader.BytesConsumed], ++_recordCount);
        if (record is { Error: { } error } malformed)
            record = malformed with { Error = $"in line {GetLineAt(start)}: {error}" };
        return true;
    }

    private long GetLineAt(long offset) => _line + text.Unread.Span[..(int)offset].Count((byte)'\n');
}
