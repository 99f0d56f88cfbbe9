using System.Text;
using System.Text.Unicode;
using DiffPlex.Chunkers;
using DiffPlex.DiffBuilder;
using DiffPlex.DiffBuilder.Model;
using Google.Protobuf;
using Regatta.Cli.Output;

namespace Regatta.Cli.Files;

/// <summary>Formats changes for people: each key, followed by the lines of its value that differ. Escapes control characters.</summary>
internal static class DiffText
{
    private const int ContextLines = 3;

    /// <summary>Values with more lines are not diffed, because a diff takes quadratic time at worst.</summary>
    private const int MaxDiffableLines = 10_000;

    public static string Format(KeyFolder folder, IEnumerable<KeyDiff> changes, bool withValues, bool withColors)
    {
        StringBuilder text = new();
        foreach (KeyDiff change in changes)
        {
            char kind = change.Kind switch { ChangeKind.Create => '+', ChangeKind.Delete => '-', _ => '~' };
            Append("", kind, ByteEscaping.Escape(folder.FullKey(change.Key).Span));
            foreach ((char sign, string line) in withValues ? DiffValues(change) : [])
                Append("    ", sign, line);
        }

        return text.ToString();

        void Append(string indent, char sign, string line)
        {
            string color = withColors ? sign switch { '+' => "\e[32m", '-' => "\e[31m", '~' => "\e[33m", _ => "" } : "";
            text.Append(indent).Append(color).Append(sign).Append(' ').Append(line).Append(color.Length > 0 ? "\e[0m\n" : "\n");
        }
    }

    private static IEnumerable<(char Sign, string Line)> DiffValues(KeyDiff change)
    {
        if (IsText(change.OldValue) && IsText(change.NewValue))
            return DiffLines(change.OldValue?.ToStringUtf8() ?? "", change.NewValue?.ToStringUtf8() ?? "");
        (char Sign, ByteString? Value)[] sides = [('-', change.OldValue), ('+', change.NewValue)];
        return sides.Where(static side => side.Value is not null)
            .Select(static side => (side.Sign, $"({side.Value!.Length} {(side.Value.Length == 1 ? "byte" : "bytes")}, not shown)"));
    }

    private static IEnumerable<(char Sign, string Line)> DiffLines(string before, string after)
    {
        List<DiffPiece> lines =
            InlineDiffBuilder.Diff(before, after, ignoreWhiteSpace: false, ignoreCase: false, LineEndingsPreservingChunker.Instance).Lines;
        bool[] isShown = new bool[lines.Count];
        for (int i = 0; i < lines.Count; i++)
        {
            if (lines[i].Type != ChangeType.Unchanged)
                isShown.AsSpan(Math.Max(0, i - ContextLines)..Math.Min(lines.Count, i + ContextLines + 1)).Fill(true);
        }

        for (int i = 0; i < lines.Count; i++)
        {
            char sign = lines[i].Type switch { ChangeType.Inserted => '+', ChangeType.Deleted => '-', _ => ' ' };
            if (isShown[i])
                yield return (sign, ByteEscaping.EscapeForTerminal(Encoding.UTF8.GetBytes(lines[i].Text.TrimEnd('\n'))));
            else if (i == 0 || isShown[i - 1])
                yield return (' ', "...");
        }

        if (before.Length > 0 && after.Length > 0 && before.EndsWith('\n') != after.EndsWith('\n'))
            yield return ('\\', $"only the {(after.EndsWith('\n') ? "new" : "old")} value ends with a newline");
    }

    private static bool IsText(ByteString? value) =>
        value is null || (Utf8.IsValid(value.Span) && !value.Span.Contains((byte)0) && value.Span.CountAny("\r\n"u8) <= MaxDiffableLines);
}
