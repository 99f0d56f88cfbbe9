using System.Buffers;
using System.Globalization;
using System.Text;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Output;

/// <summary>
/// Prints the pages of a range as they arrive. Use one instance per range; call <see cref="PrintPageAsync"/> for each page, then
/// <see cref="CompleteAsync"/>.
/// </summary>
internal sealed class KeyValuePrinter(BufferedOutput output, OutputFormat format, RangePrintMode view)
{
    private const int RowsPerPrintedBlock = 1000;
    private const int MaxValueDisplayLength = 60;

    private readonly List<IReadOnlyList<string>> _bufferedRows = [];
    private ResponseHeader? _header;
    private Provenance? _provenance;
    private long _keyCount;
    private bool _hasMore;

    /// <summary>If set, each key is printed with the time that it has left.</summary>
    public KeyTtlLookup? Ttls { get; init; }

    public async ValueTask PrintPageAsync(RangeResponse page, CancellationToken token)
    {
        if (Ttls is not null)
            await Ttls.LoadAsync(page.Kvs, token);
        if (_header is null)
            Begin(page.Header);
        foreach (KeyValue pair in page.Kvs)
        {
            Print(pair);
            _keyCount++;
            await output.FlushIfFullAsync(token);
        }
        if (view.CountOnly)
            _keyCount += page.Count;
        _hasMore = page.More;
    }

    /// <summary>Records which site answered and how stale its data was. This information arrives at the end of the response.</summary>
    public void SetProvenance(Provenance provenance) => _provenance = provenance;

    public async ValueTask CompleteAsync(CancellationToken token)
    {
        if (format == OutputFormat.Json)
        {
            KeyValueJson.WriteNumber(output, view.CountOnly ? ",\"count\":"u8 : "],\"count\":"u8, _keyCount);
            output.Write(_hasMore ? ",\"more\":true"u8 : ",\"more\":false"u8);
            if (_provenance is { } provenance)
                PrintProvenance(provenance);
            output.WriteLine("}");
        }
        else if (view.CountOnly)
            output.WriteLine(
                format == OutputFormat.JsonLines ? $"{{\"count\":{_keyCount}}}" : _keyCount.ToString(CultureInfo.InvariantCulture));
        else if (format == OutputFormat.Table)
            PrintRows();
        await output.FlushAsync(token);
    }

    private void PrintProvenance(Provenance provenance)
    {
        if (provenance.Staleness is { } staleness)
            KeyValueJson.WriteNumber(output, ",\"staleness_ms\":"u8, (long)staleness.TotalMilliseconds);
        output.Write(","u8);
        JsonBytesWriter.WriteField(output, "site"u8, Encoding.UTF8.GetBytes(provenance.Site));
    }

    private void Begin(ResponseHeader? header)
    {
        _header = header ?? new ResponseHeader();
        if (format != OutputFormat.Json)
            return;
        KeyValueJson.WriteNumber(output, "{\"revision\":"u8, (long)_header.Revision);
        if (!view.CountOnly)
            output.Write(",\"kvs\":["u8);
    }

    private void Print(KeyValue pair)
    {
        switch (format)
        {
            case OutputFormat.Table:
                string[] row = ToRow(pair, view.KeysOnly);
                _bufferedRows.Add(Ttls is null ? row : [row[0], Ttls.Describe(pair), .. row[1..]]);
                if (_bufferedRows.Count == RowsPerPrintedBlock)
                    PrintRows();
                break;
            case OutputFormat.Simple when Ttls is not null:
                output.WriteLine($"{FormatLine(pair, view.KeysOnly)}\t{Ttls.Describe(pair)}");
                break;
            case OutputFormat.Simple:
                PrintLine(output, pair, view.KeysOnly);
                break;
            default:
                if (format == OutputFormat.Json && _keyCount > 0)
                    output.Write(","u8);
                if (Ttls is null)
                    KeyValueJson.Write(output, pair, !view.KeysOnly, withRevisions: true);
                else
                    KeyValueJson.WriteWithTtl(output, pair, !view.KeysOnly, Ttls.SecondsOf(pair));
                if (format == OutputFormat.JsonLines)
                    output.WriteLine("");
                break;
        }
    }

    /// <summary>Prints the pairs that a write or a transaction returned, if there are any.</summary>
    public static void PrintPairs(BufferedOutput output, IReadOnlyCollection<KeyValue> pairs, bool asTable, bool keysOnly)
    {
        if (asTable && pairs.Count > 0)
        {
            PrintRows(output, pairs.Select(pair => ToRow(pair, keysOnly)), keysOnly, withTtl: false);
            return;
        }
        foreach (KeyValue pair in pairs)
            PrintLine(output, pair, keysOnly);
    }

    private static void PrintLine(BufferedOutput output, KeyValue pair, bool keysOnly) => output.WriteLine(FormatLine(pair, keysOnly));

    private static string FormatLine(KeyValue pair, bool keysOnly) =>
        keysOnly ? ByteEscaping.Escape(pair.Key.Span) : $"{ByteEscaping.Escape(pair.Key.Span)}\t{ByteEscaping.Escape(pair.Value.Span)}";

    private static string[] ToRow(KeyValue pair, bool keysOnly)
    {
        string[] row =
        [
            ByteEscaping.Escape(pair.Key.Span), FormatNumber(pair.CreateRevision), FormatNumber(pair.ModRevision),
            FormatNumber(pair.Version), ByteEscaping.EscapeAndTruncate(pair.Value.Span, MaxValueDisplayLength),
        ];
        return keysOnly ? row[..^1] : row;
    }

    private void PrintRows()
    {
        PrintRows(output, _bufferedRows, view.KeysOnly, withTtl: Ttls is not null);
        _bufferedRows.Clear();
    }

    private static void PrintRows(BufferedOutput output, IEnumerable<IReadOnlyList<string>> rows, bool keysOnly, bool withTtl)
    {
        string[] headings = ["KEY", "CREATED", "MODIFIED", "VERSION", "VALUE"];
        if (withTtl)
            headings = [headings[0], "TTL", .. headings[1..]];
        Encoding.UTF8.GetBytes(AlignedColumnFormatter.Render(keysOnly ? headings[..^1] : headings, rows), output);
    }

    private static string FormatNumber(long number) => number.ToString(CultureInfo.InvariantCulture);
}

internal readonly record struct RangePrintMode(bool KeysOnly, bool CountOnly);
