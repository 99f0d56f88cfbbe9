using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Bulk.Formats;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

/// <summary>The argument and the options that say what <c>import</c> reads.</summary>
internal sealed class ImportInputOptions
{
    private readonly Positional<string> _fileArgument = new("FILE",
        "The records, by default as JSON lines of the form {\"key\": ..., \"value\": ...}. It can be gzipped. - is standard input.");

    private readonly ValueOption<string> _formatOption =
        new("--format", "FORMAT", $"What FILE has: {ImportFormat.ListAll()}.", ImportFormat.JsonLines.Name);

    private readonly ValueOption<string?> _keyColumnOption = new(RecordColumns.KeyOptionName, "NAME",
        "The column of CSV, or the field of JSON objects, that has the key. Default: key.");

    private readonly ValueOption<string?> _valueColumnOption = new(RecordColumns.ValueOptionName, "NAME",
        "The column or field that has the value. Without it, the value is a JSON object of all the others, "
            + "unless the file has only key and value.");

    public ImportInputOptions(Command command)
    {
        _formatOption.CompletionSources.Add([.. ImportFormat.All.Select(static format => format.Name)]);
        command.Add(_fileArgument);
        command.Add(_formatOption);
        command.Add(_keyColumnOption);
        command.Add(_valueColumnOption);
    }

    /// <exception cref="CommandException">The options do not fit together, or the file cannot be opened.</exception>
    public ImportInput Open(CommandInvocation run)
    {
        string name = run.Get(_formatOption);
        ImportFormat format = Array.Find(ImportFormat.All, format => format.Name.Equals(name, StringComparison.OrdinalIgnoreCase))
            ?? throw CommandException.UsageError($"there is no format {name}", $"--format can be {ImportFormat.ListAll()}");
        RecordColumns columns = new(run.Get(_keyColumnOption), run.Get(_valueColumnOption));
        if (columns.IsNamed && !format.HasColumns)
            throw CommandException.UsageError($"--format {format.Name} has no columns to name");
        string path = run.Get(_fileArgument);
        if (path == "-")
            return new ImportInput(run.Context.Input, FileArgumentReader.StandardInputName, format, columns);
        return new ImportInput(FileArgumentReader.OpenRead(path), path, format, columns);
    }
}
