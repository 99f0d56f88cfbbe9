using System.Buffers;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Output;

/// <param name="DeletedCount">Number of deleted keys; null if it was not requested.</param>
/// <param name="PrevKvs">The replaced or deleted pairs, if they were requested.</param>
internal sealed record WriteResultPrinter(ResponseHeader? Header, long? DeletedCount, IReadOnlyCollection<KeyValue> PrevKvs)
{
    private long Revision => (long)(Header?.Revision ?? 0);

    public void Write(BufferedOutput output, OutputFormat format)
    {
        if (format is OutputFormat.Json or OutputFormat.JsonLines)
        {
            WriteJson(output);
            return;
        }
        if (DeletedCount is { } deleted)
            ResultPrinter.WriteOne(output, format, ("revision", Revision), ("deleted", deleted));
        else
            ResultPrinter.WriteOne(output, format, ("revision", Revision));
        KeyValuePrinter.PrintPairs(output, PrevKvs, asTable: format == OutputFormat.Table, keysOnly: false);
    }

    private void WriteJson(BufferedOutput output)
    {
        KeyValueJson.WriteNumber(output, "{\"revision\":"u8, Revision);
        if (DeletedCount is { } deleted)
            KeyValueJson.WriteNumber(output, ",\"deleted\":"u8, deleted);
        if (PrevKvs.Count > 0)
        {
            output.Write(",\"prev_kvs\":"u8);
            KeyValueJson.WriteList(output, PrevKvs, withValue: true);
        }
        output.WriteLine("}");
    }
}
