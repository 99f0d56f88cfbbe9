namespace Regatta.Cli.Output;

internal enum OutputFormat
{
    /// <summary>For people: columns with headings; long values are shortened.</summary>
    Table,

    Json,

    JsonLines,

    /// <summary>Plain lines for scripts, fields separated by tabs.</summary>
    Simple,
}
