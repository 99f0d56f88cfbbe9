namespace Regatta.Cli.Help;

/// <summary>Lays out help for a terminal of 80 columns. Leaves out empty sections.</summary>
internal sealed class HelpWriter(TextWriter output)
{
    private const int Width = 80;
    private const int MaxNameWidth = 22;

    public void WriteParagraph(string text) => WriteWrapped("", text);

    /// <summary>Writes a section without wrapping its lines, so that they can be pasted.</summary>
    public void WriteLines(string heading, string[] lines)
    {
        if (lines.Length > 0)
            output.Write($"\n{heading}:\n  {string.Join("\n  ", lines)}\n");
    }

    public void WriteTable(string heading, (string Name, string Text)[] rows)
    {
        if (rows.Length == 0)
            return;
        WriteParagraph($"\n{heading}:");
        WriteRows(rows, Math.Min(MaxNameWidth, rows.Max(static row => row.Name.Length)));
    }

    /// <param name="nameWidth">A longer name gets a line of its own.</param>
    public void WriteRows(IEnumerable<(string Name, string Text)> rows, int nameWidth)
    {
        foreach ((string name, string text) in rows)
        {
            bool fits = name.Length <= nameWidth;
            if (!fits)
                WriteWrapped("  ", name);
            WriteWrapped($"  {(fits ? name : "").PadRight(nameWidth)}  ", text);
        }
    }

    /// <summary>Word-wraps text. The first line starts with <paramref name="margin"/>, and the others are indented by its width.</summary>
    private void WriteWrapped(string margin, string text)
    {
        int textWidth = Width - margin.Length;
        foreach (string paragraph in text.Split('\n'))
        {
            string rest = paragraph;
            do
            {
                int end = rest.Length > textWidth && rest.LastIndexOf(' ', textWidth) is > 0 and int space ? space : rest.Length;
                output.Write($"{margin}{rest[..end]}\n");
                (margin, rest) = (new string(' ', margin.Length), rest[end..].TrimStart());
            }
            while (rest.Length > 0);
        }
    }
}
