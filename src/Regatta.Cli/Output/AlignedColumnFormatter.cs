using System.Text;
using Spectre.Console;

namespace Regatta.Cli.Output;

/// <summary>Formats rows as aligned text columns, without borders or escape codes, so that grep and awk work on them.</summary>
internal static class AlignedColumnFormatter
{
    private const int ColumnGap = 3;

    /// <param name="rows">The cells of each row, which must not contain line breaks. Long rows are left for the terminal to wrap.</param>
    public static string Render(IReadOnlyList<string> headings, IEnumerable<IReadOnlyList<string>> rows)
    {
        IReadOnlyList<string>[] lines = [headings, .. rows];
        int[] widths = [.. headings.Select((_, column) => lines.Max(line => line[column].GetCellWidth()))];
        StringBuilder text = new();
        foreach (IReadOnlyList<string> line in lines)
        {
            IEnumerable<string> padded =
                line.Select((cell, column) => cell + new string(' ', widths[column] - cell.GetCellWidth() + ColumnGap));
            text.Append(string.Concat(padded).AsSpan().TrimEnd(' ')).Append('\n');
        }
        return text.ToString();
    }
}
