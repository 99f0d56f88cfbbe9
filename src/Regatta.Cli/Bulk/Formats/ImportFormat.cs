using Regatta.Cli.Input;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>The columns of CSV, or the fields of JSON objects, that the user has named. Null if not named.</summary>
internal readonly record struct RecordColumns(string? Key, string? Value)
{
    public const string KeyOptionName = "--key-column";
    public const string ValueOptionName = "--value-column";

    public bool IsNamed => Key is not null || Value is not null;

    public string KeyOrDefault => Key ?? "key";
}

/// <summary>Yields the records of valid UTF-8 text. Throws <see cref="InvalidDataException"/> if it cannot find the next one.</summary>
internal delegate IAsyncEnumerable<ParsedRecord> RecordSource(
    ReadBuffer text, RecordColumns columns, ImportNotes notes, CancellationToken token);

/// <param name="Name">The value of <c>--format</c>.</param>
/// <param name="PositionName">What positions count. A JSON document can have all its records in one line.</param>
internal sealed record ImportFormat(string Name, string Description, string PositionName, bool HasColumns, RecordSource Read)
{
    public static readonly ImportFormat JsonLines = new("jsonl", "from regatta export", "line", HasColumns: true,
        static (text, columns, notes, token) => JsonLineSplitter.ReadAsync(text, CreateJsonParser(columns, notes), token));

    public static readonly ImportFormat[] All =
    [
        JsonLines,
        new("csv", "with a header", "line", HasColumns: true, CsvRecords.ReadAsync),
        new("json", "an array", "record", HasColumns: true,
            static (text, columns, notes, token) =>
                new JsonDocumentSplitter(text, notes).ReadAsync(CreateJsonParser(columns, notes), token)),
        new("etcd", "from etcdctl get -w json", "record", HasColumns: false,
            static (text, _, notes, token) => new JsonDocumentSplitter(text, notes).ReadAsync(new EtcdRecordParser(notes), token)),
        new("consul", "from consul kv export", "record", HasColumns: false,
            static (text, _, notes, token) => new JsonDocumentSplitter(text, notes).ReadAsync(new ConsulRecordParser(notes), token)),
    ];

    public static string ListAll() => string.Join(", ", All.Select(static format => $"{format.Name} ({format.Description})"));

    private static JsonRecordParser CreateJsonParser(RecordColumns columns, ImportNotes notes) =>
        columns.IsNamed ? new NamedFieldRecordParser(columns) : new RegattaRecordParser(notes);
}
