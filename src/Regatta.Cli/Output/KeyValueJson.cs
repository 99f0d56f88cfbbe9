using System.Buffers;
using System.Buffers.Text;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Output;

/// <summary>
/// Writes key-value pairs as JSON objects. The format is used by <c>-o json</c>, <c>-o jsonl</c>, <c>regatta export</c> and <c>regatta
/// import</c>.
/// </summary>
internal static class KeyValueJson
{
    /// <summary>Writes one key-value pair as a JSON object.</summary>
    /// <param name="output">The buffer to write to.</param>
    /// <param name="pair">The key-value pair to write.</param>
    /// <param name="withValue">Whether to include the value. Pass false if only keys were read.</param>
    /// <param name="withRevisions">Whether to include create_revision, mod_revision and version.</param>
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

    /// <summary>Writes key-value pairs, including their revisions, as a JSON array.</summary>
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
