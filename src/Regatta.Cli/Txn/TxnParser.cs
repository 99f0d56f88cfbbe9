using Regatta.Cli.Running;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Txn;

/// <summary>Parses the input of <c>kv txn</c> into a transaction request.</summary>
/// <remarks>
/// The headings <c>compares:</c>, <c>success:</c> and <c>failure:</c> start the three sections, in any order. Without headings, the
/// sections come in that order, separated by one empty line, as in etcdctl. Lines that start with # are comments.
/// </remarks>
internal static class TxnParser
{
    private static readonly string[] Headings = ["compares:", "success:", "failure:"];

    /// <exception cref="CommandException">The text is invalid; the message contains the line.</exception>
    public static TxnRequest Parse(string text, string table)
    {
        TxnRequest request = new() { Table = Google.Protobuf.ByteString.CopyFromUtf8(table) };
        string[] lines = text.TrimEnd('\r', '\n').Split(["\r\n", "\n", "\r"], StringSplitOptions.None);
        bool hasHeadings = lines.Any(line => Array.IndexOf(Headings, line.Trim()) >= 0);
        int section = hasHeadings ? -1 : 0;
        for (int i = 0; i < lines.Length; i++)
        {
            string line = lines[i].Trim();
            if (line.StartsWith('#') || (line.Length == 0 && hasHeadings))
                continue;
            if (line.Length == 0)
                section++;
            else if (hasHeadings && Array.IndexOf(Headings, line) is >= 0 and int heading)
                section = heading;
            else
                ParseLine(request, section, lines[i], i + 1);
        }
        if (request.Compare.Count + request.Success.Count + request.Failure.Count == 0)
            throw CommandException.UsageError("the transaction is empty", "if a program writes it, check whether that has failed");
        return request;
    }

    private static void ParseLine(TxnRequest request, int section, string line, int lineNumber)
    {
        try
        {
            if (section == 0)
                request.Compare.Add(TxnCompareParser.Parse(line));
            else if (section is 1 or 2)
                (section == 1 ? request.Success : request.Failure).Add(TxnOperationParser.Parse(line));
            else
                throw new FormatException(section < 0
                    ? "start with a section heading: compares:, success: or failure:"
                    : "this would be a fourth section, because each empty line starts a new one; remove the extra empty lines, or use the "
                        + "headings compares:, success: and failure:");
        }
        catch (FormatException e)
        {
            throw CommandException.UsageError($"transaction, line {lineNumber}: {e.Message}");
        }
    }
}
