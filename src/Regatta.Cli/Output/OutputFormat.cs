namespace Regatta.Cli.Output;

/// <summary>The output formats that the option <c>-o</c> selects.</summary>
internal enum OutputFormat
{
    /// <summary>For people: columns with headings; long values are shortened.</summary>
    Table,

    /// <summary>One JSON document.</summary>
    Json,

    /// <summary>One JSON object per line.</summary>
    JsonLines,

    /// <summary>Plain lines for scripts, fields separated by tabs.</summary>
    Simple,
}
