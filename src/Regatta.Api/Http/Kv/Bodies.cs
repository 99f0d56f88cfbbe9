using System.ComponentModel;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.Json.Serialization;
using Microsoft.AspNetCore.WebUtilities;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Reads;

namespace Regatta.Api.Http.Kv;

internal sealed record Written([property: Description("The table's revision after the write.")] long Revision);

/// <summary>The response to an application that accepts or rejects a revision of a staged release.</summary>
internal sealed record Acknowledged([property: Description("The id of the release that the answer counts for; 0: none.")] long Release);

internal sealed record Item(
    [property: Description("The key, if it is text.")] Utf8Text? Key,
    [property: Description("The key, if it is not text.")] ReadOnlyMemory<byte>? KeyBase64,
    [property: Description("The value, if it is text.")] Utf8Text? Value,
    [property: Description("The value, if it is not text.")] ReadOnlyMemory<byte>? ValueBase64,
    [property: Description("The revision of the key's last change.")] long ModRevision,
    [property: Description("The key's ETag. Present if the value is.")] string? Etag)
{
    public static Item Of(KeyRecord record, bool withValue)
    {
        (Utf8Text? key, ReadOnlyMemory<byte>? binaryKey) = TextOrBinary(record.Key);
        (Utf8Text? value, ReadOnlyMemory<byte>? binaryValue) = withValue ? TextOrBinary(record.Value) : default;
        string? tag = withValue ? ETagPreconditions.Quote(RecordETag.Compute(record)) : null;
        return new Item(key, binaryKey, value, binaryValue, record.Header.ModRevision, tag);
    }

    private static (Utf8Text?, ReadOnlyMemory<byte>?) TextOrBinary(ReadOnlyMemory<byte> bytes) =>
        Utf8Text.Of(bytes) is { } text ? (text, null) : (null, bytes);
}

internal sealed record Page(
    [property: Description("The table's revision that this page shows.")] long Revision,
    [property: Description("In key order.")] IEnumerable<Item> Items,
    [property: Description("Watch after this id to get every change since the first page.")] string EventId,
    [property: Description("Send this as cursor to get the next page. Absent on the last page.")] string? NextCursor)
{
    // The estimated memory use of a record in bytes, excluding its key and value.
    private const int RecordOverheadBytes = 128;

    public static Page Of(ReadResult read, WatchResumePoint origin, bool keysOnly) => new(
        read.Header.Revision,
        read.Page!.Records.Select(record => Item.Of(record, withValue: !keysOnly)),
        WatchPositions.Format(origin),
        read.Page.More ? ResumeTokens.Format(new ListCursor(origin, read.Page.Records[^1].Key)) : null);

    public static long SizeOf(RangePage page) =>
        page.Records.Sum(static record => (long)RecordOverheadBytes + record.Key.Length + record.Value.Length);
}

/// <summary>The data of a server-sent event of the type put, delete or progress.</summary>
internal sealed record KeyEvent(
    [property: Description("The revision of the change. For progress: all changes up to this revision were sent.")] long Revision,
    [property: Description("The key that was put or deleted. Absent for progress.")] Item? Item,
    [property: Description("True if the events so far end in the middle of a revision.")] bool More,
    [property: Description("For progress: an upper bound on the age of the node's data. Absent if unknown.")] long? StalenessMs = null);

/// <summary>Problem details, as in RFC 9457.</summary>
internal sealed record Problem(
    [property: Description("Always about:blank; see code.")] string Type,
    [property: Description("The name of the HTTP status.")] string Title,
    [property: Description("The HTTP status.")] int Status,
    [property: Description("The kind of error, for programs, such as key_not_found.")] string Code,
    [property: Description("The reason as in the gRPC API, such as TABLE_STAGED. Often more specific than code.")] string Reason,
    [property: Description("What is wrong and what to do, for people.")] string Detail)
{
    public static Problem Of(int status, string code, ErrorKind kind, string detail) =>
        new("about:blank", ReasonPhrases.GetReasonPhrase(status), status, code, V1Errors.ReasonOf(kind), detail);
}

/// <summary>The generated JSON serializer for the bodies of responses. The schemas in /openapi.json come from its metadata.</summary>
[JsonSourceGenerationOptions(GenerationMode = JsonSourceGenerationMode.Metadata)]
[JsonSerializable(typeof(Written))]
[JsonSerializable(typeof(Acknowledged))]
[JsonSerializable(typeof(Page))]
[JsonSerializable(typeof(KeyEvent))]
[JsonSerializable(typeof(Problem))]
internal sealed partial class KvJson : JsonSerializerContext
{
    /// <summary>
    /// A serializer that leaves non-ASCII letters and HTML's special characters unescaped. This is safe because the output is never served
    /// as HTML.
    /// </summary>
    public static KvJson RelaxedEscaping { get; } = new(new JsonSerializerOptions
    {
        PropertyNamingPolicy = JsonNamingPolicy.SnakeCaseLower,
        DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingNull,
        Encoder = JavaScriptEncoder.UnsafeRelaxedJsonEscaping,
    });
}
