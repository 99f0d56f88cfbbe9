using System.Text;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Output;

/// <summary>Prints the messages of one watch, with a line for each event. Not thread-safe.</summary>
internal sealed class WatchEventPrinter(BufferedOutput output, OutputFormat format)
{
    /// <summary>The latest event, while the node has not said whether it is the last of its revision.</summary>
    private (WatchEvent Change, RevisionInfo? Revision)? _held;

    public bool IsInsideRevision => _held is not null;

    public void Print(WatchResponse message)
    {
        Dictionary<long, RevisionInfo> revisions = message.Revisions.ToDictionary(static revision => (long)revision.Revision);
        foreach (WatchEvent change in message.Events)
        {
            PrintHeld(isLast: _held?.Change.Kv.ModRevision != change.Kv.ModRevision);
            _held = (change, revisions.GetValueOrDefault(change.Kv.ModRevision));
        }

        long completeRevision = (long)message.Header.Revision - (message.More ? 1 : 0);
        if (_held?.Change.Kv.ModRevision <= completeRevision)
            PrintHeld(isLast: true, message.Position);
    }

    private static bool HasValue(KeyValue previous) => previous.Version > 0;

    private static string FormatPrevious(KeyValue previous)
    {
        if (HasValue(previous))
            return ByteEscaping.Escape(previous.Value.Span);
        return previous.ValueOmitted ? $"(too large; see revision {previous.ModRevision})" : "(not kept)";
    }

    private void PrintHeld(bool isLast, string? position = null)
    {
        if (_held is not var (change, revision))
            return;
        _held = null;
        if (format == OutputFormat.JsonLines)
            PrintJson(change, revision, isLast, position);
        else
            PrintColumns(change);
    }

    private void PrintJson(WatchEvent change, RevisionInfo? revision, bool isLast, string? position)
    {
        bool isPut = change.Type == WatchEvent.Types.Type.Put;
        KeyValueJson.WriteNumber(output, "{\"revision\":"u8, change.Kv.ModRevision);
        output.WriteRaw(isPut ? ",\"type\":\"put\",\"kv\":"u8 : ",\"type\":\"delete\",\"kv\":"u8, newLine: false);
        KeyValueJson.Write(output, change.Kv, withValue: isPut, withRevisions: isPut);
        if (change.PrevKv is { } previous)
        {
            output.WriteRaw(",\"prev_kv\":"u8, newLine: false);
            KeyValueJson.Write(output, previous, withValue: HasValue(previous), withRevisions: true);
            if (previous.ValueOmitted)
                output.WriteRaw(",\"prev_value_omitted\":true"u8, newLine: false);
        }

        PrintText(",\"time\":"u8, ResultPrinter.FormatUnixTime(revision?.TimeMs ?? 0));
        PrintText(",\"author\":"u8, revision?.Author);
        PrintText(",\"message\":"u8, revision?.Message);
        PrintText(",\"position\":"u8, position);
        output.WriteRaw(isLast ? ",\"last\":true}"u8 : ",\"last\":false}"u8, newLine: true);
    }

    private void PrintText(ReadOnlySpan<byte> prefix, string? text)
    {
        output.WriteRaw(prefix, newLine: false);
        if (string.IsNullOrEmpty(text))
            output.WriteRaw("null"u8, newLine: false);
        else
            JsonBytesWriter.WriteString(output, Encoding.UTF8.GetBytes(text));
    }

    private void PrintColumns(WatchEvent change)
    {
        bool isPut = change.Type == WatchEvent.Types.Type.Put;
        string key = ByteEscaping.Escape(change.Kv.Key.Span);
        string value = isPut ? "\t" + ByteEscaping.Escape(change.Kv.Value.Span) : "";
        string previous = change.PrevKv is null ? "" : (isPut ? "\t" : "\t\t") + FormatPrevious(change.PrevKv);
        output.WriteLine($"{change.Kv.ModRevision}\t{(isPut ? "PUT" : "DELETE")}\t{key}{value}{previous}");
    }
}
