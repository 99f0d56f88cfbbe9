using Regatta.Cli.Bulk.Formats;
using Regatta.Cli.Output;

namespace Regatta.Cli.Bulk;

/// <summary>The first records of an input, which a dry run shows.</summary>
internal sealed class ImportPreview(ImportFormat format)
{
    private const int MaxRecords = 10;
    private const int MaxLength = 200;

    private readonly List<(long Position, string Key, string Value)> _records = [];

    public void Add(ImportRecord record)
    {
        if (_records.Count < MaxRecords)
            _records.Add((record.InputLine, Show(record.Key), Show(record.Value)));
    }

    public IEnumerable<string> Describe(bool withValues)
    {
        foreach ((long position, string key, string value) in _records)
            yield return $"{format.PositionName} {position}: {key}{(withValues ? " = " + value : "")}";
        if (!withValues && _records.Count > 0)
            yield return "add --show-values to see the values of these records";
    }

    private static string Show(ReadOnlyMemory<byte> bytes) => ByteEscaping.EscapeAndTruncate(bytes.Span, MaxLength);
}
