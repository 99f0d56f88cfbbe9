using System.Buffers;
using System.Globalization;
using Google.Protobuf.Collections;
using Regatta.Cli.Output;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Txn;

/// <summary>
/// Prints the result of a transaction. It needs the request, too, because a reply does not say whether values were requested.
/// </summary>
internal sealed class TxnResponsePrinter(TxnRequest request, TxnResponse reply)
{
    private RepeatedField<RequestOp> ExecutedOps => reply.Succeeded ? request.Success : request.Failure;

    public void Write(BufferedOutput output, OutputFormat format)
    {
        if (format is OutputFormat.Json or OutputFormat.JsonLines)
            WriteJson(output);
        else
            WriteLines(output, asTable: format == OutputFormat.Table);
    }

    private void WriteLines(BufferedOutput output, bool asTable)
    {
        output.WriteLine(reply.Succeeded ? "SUCCESS" : "FAILURE");
        output.WriteLine(string.Create(CultureInfo.InvariantCulture, $"revision {reply.Header?.Revision ?? 0}"));
        foreach ((RequestOp requestOp, ResponseOp responseOp) in ExecutedOps.Zip(reply.Responses))
        {
            switch (responseOp.ResponseCase)
            {
                case ResponseOp.ResponseOneofCase.ResponseRange when requestOp.RequestRange.CountOnly:
                    output.WriteLine(string.Create(CultureInfo.InvariantCulture, $"count {responseOp.ResponseRange.Count}"));
                    break;
                case ResponseOp.ResponseOneofCase.ResponseRange:
                    KeyValuePrinter.PrintPairs(output, responseOp.ResponseRange.Kvs, asTable, requestOp.RequestRange.KeysOnly);
                    if (IsCut(requestOp.RequestRange, responseOp.ResponseRange))
                        output.WriteLine("(more keys exist, but the reply is full)");
                    break;
                case ResponseOp.ResponseOneofCase.ResponsePut:
                    output.WriteLine("put");
                    KeyValuePrinter.PrintPairs(output, responseOp.ResponsePut.PrevKv is { } pair ? [pair] : [], asTable, keysOnly: false);
                    break;
                default:
                    WriteDeleted(output, requestOp.RequestDeleteRange, responseOp.ResponseDeleteRange, asTable);
                    break;
            }
        }
    }

    private static bool IsCut(RequestOp.Types.Range request, ResponseOp.Types.Range response) =>
        response.More && (request.Limit == 0 || response.Kvs.Count < request.Limit);

    private static void WriteDeleted(
        BufferedOutput output, RequestOp.Types.DeleteRange requestOp, ResponseOp.Types.DeleteRange responseOp, bool asTable)
    {
        bool hasCount = requestOp.Count || requestOp.PrevKv;
        output.WriteLine(hasCount ? string.Create(CultureInfo.InvariantCulture, $"deleted {responseOp.Deleted}") : "deleted");
        KeyValuePrinter.PrintPairs(output, responseOp.PrevKvs, asTable, keysOnly: false);
    }

    private void WriteJson(BufferedOutput output)
    {
        KeyValueJson.WriteNumber(output, "{\"revision\":"u8, (long)(reply.Header?.Revision ?? 0));
        output.Write(reply.Succeeded ? ",\"succeeded\":true,\"responses\":["u8 : ",\"succeeded\":false,\"responses\":["u8);
        bool isFirst = true;
        foreach ((RequestOp requestOp, ResponseOp responseOp) in ExecutedOps.Zip(reply.Responses))
        {
            if (!isFirst)
                output.Write(","u8);
            isFirst = false;
            WriteJson(output, requestOp, responseOp);
        }
        output.WriteLine("]}");
    }

    private static void WriteJson(BufferedOutput output, RequestOp requestOp, ResponseOp responseOp)
    {
        switch (responseOp.ResponseCase)
        {
            case ResponseOp.ResponseOneofCase.ResponseRange:
                KeyValueJson.WriteNumber(output, "{\"range\":{\"count\":"u8, responseOp.ResponseRange.Count);
                output.Write(responseOp.ResponseRange.More ? ",\"more\":true"u8 : ",\"more\":false"u8);
                if (!requestOp.RequestRange.CountOnly)
                {
                    output.Write(",\"kvs\":"u8);
                    KeyValueJson.WriteList(output, responseOp.ResponseRange.Kvs, !requestOp.RequestRange.KeysOnly);
                }
                break;
            case ResponseOp.ResponseOneofCase.ResponsePut:
                output.Write("{\"put\":{"u8);
                if (responseOp.ResponsePut.PrevKv is { } pair)
                {
                    output.Write("\"prev_kv\":"u8);
                    KeyValueJson.Write(output, pair, withValue: true, withRevisions: true);
                }
                break;
            default:
                KeyValueJson.WriteNumber(output, "{\"delete_range\":{\"deleted\":"u8, responseOp.ResponseDeleteRange.Deleted);
                output.Write(",\"prev_kvs\":"u8);
                KeyValueJson.WriteList(output, responseOp.ResponseDeleteRange.PrevKvs, withValue: true);
                break;
        }
        output.Write("}}"u8);
    }
}
