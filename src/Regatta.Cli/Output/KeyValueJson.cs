using System.Buffers;
using System.Buffers.Text;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Output;

/// <summary>
/// Writes a key and its value as a JSON object, for <c>-o json</c>, <c>-o jsonl</c> and <c>export</c>. <c>import</c> reads this format.
/// </summary>
internal static class KeyValueJson
{
    /// <param name="output">The output.</param>
    /// <param name="pair">The pair.</param>
    /// <param name="withValue">Whether the value was read; if not, the field is omitted.</param>
    /// <param name="withRevisions">Include create_revision, mod_revision and version.</param>
    public static void Write(IBufferWriter<byte> output, KeyValue pair, bool withValue, bool withRevisions)
    {
        output.Write("{"u8);
        JsonText.WriteField(output, "key"u8, pair.Key.Span);
        if (withValue)
        {
            output.Write(","u8);
            JsonText.WriteField(output, "value"u8, pair.Value.Span);
        }
        if (withRevisions)
        {
            WriteNumber(output, ",\"create_revision\":"u8, pair.CreateRevision);
            WriteNumber(output, ",\"mod_revision\":"u8, pair.ModRevision);
            WriteNumber(output, ",\"version\":"u8, pair.Version);
        }
        output.Write("}"u8);
    }

    /// <summary>An array of pairs, revisions included.</summary>
    public static void WriteList(IBufferWriter<byte> output, IEnumerable<KeyValue> pairs, bool withValue)
    {
        bool first = true;
        output.Write("["u8);
        foreach (KeyValue pair in pairs)
        {
            if (!first)
                output.Write(","u8);
            first = false;
            Write(output, pair, withValue, withRevisions: true);
        }
        output.Write("]"u8);
    }

    public static void WriteNumber(IBufferWriter<byte> output, ReadOnlySpan<byte> prefix, long value)
    {
        output.Write(prefix);
        Utf8Formatter.TryFormat(value, output.GetSpan(20), out int written);
        output.Advance(written);
    }
}
