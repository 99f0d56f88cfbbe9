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
    public static void Write(IBufferWriter<byte> output, KeyValue pair, bool withValue, bool withRevisions)
    {
        WriteWithoutEnd(output, pair, withValue, withRevisions);
        output.Write("}"u8);
    }

    /// <param name="leftSeconds">The time until the key expires, or null if it never does.</param>
    public static void WriteWithTtl(IBufferWriter<byte> output, KeyValue pair, bool withValue, long? leftSeconds)
    {
        WriteWithoutEnd(output, pair, withValue, withRevisions: true);
        if (leftSeconds is { } seconds)
            WriteNumber(output, ",\"left_seconds\":"u8, seconds);
        else
            output.Write(",\"left_seconds\":null"u8);
        output.Write("}"u8);
    }

    private static void WriteWithoutEnd(IBufferWriter<byte> output, KeyValue pair, bool withValue, bool withRevisions)
    {
        output.Write("{"u8);
        JsonBytesWriter.WriteField(output, "key"u8, pair.Key.Span);
        if (withValue)
        {
            output.Write(","u8);
            JsonBytesWriter.WriteField(output, "value"u8, pair.Value.Span);
        }
        if (withRevisions)
        {
            WriteNumber(output, ",\"create_revision\":"u8, pair.CreateRevision);
            WriteNumber(output, ",\"mod_revision\":"u8, pair.ModRevision);
            WriteNumber(output, ",\"version\":"u8, pair.Version);
        }
        if (withRevisions && pair.Lease != 0)
            output.Write(",\"expires\":true"u8);
    }

    public static void WriteList(IBufferWriter<byte> output, IEnumerable<KeyValue> pairs, bool withValue)
    {
        bool isFirst = true;
        output.Write("["u8);
        foreach (KeyValue pair in pairs)
        {
            if (!isFirst)
                output.Write(","u8);
            isFirst = false;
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
