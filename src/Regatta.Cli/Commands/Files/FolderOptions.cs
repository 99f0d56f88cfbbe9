using System.CommandLine;
using Regatta.Cli.Files;
using Regatta.Cli.Input;

namespace Regatta.Cli.Commands.Files;

/// <summary>The options that select the keys for <c>apply</c>, <c>diff</c>, <c>export</c> and <c>sync</c>.</summary>
internal sealed class FolderOptions
{
    private readonly ValueOption<string?> _prefix = new(
        "--prefix", "PREFIX", "Folder of keys to use, such as app/. A missing final slash is added. Default: the whole table.");

    /// <summary>Adds --prefix, --table and the connection options to a command.</summary>
    public FolderOptions(Command command, CommonOptions common)
    {
        command.Add(_prefix);
        command.Add(common.Table);
        common.Connected(command);
        // An unset shell variable must not select the whole table or the working directory.
        command.Validators.Add(result =>
        {
            if (result.GetResult(_prefix)?.Tokens is [{ Value: "" }])
                result.AddError("--prefix is empty; omit it to use the whole table");
            if (result.GetResult(command.Arguments[0])?.Tokens is [{ Value: "" }])
                result.AddError("the path is empty");
        });
    }

    public KeyFolder Folder(Invocation run)
    {
        // Without the slash, `--prefix app --prune` would delete the keys of `apple/`.
        string prefix = run.Get(_prefix) switch { null => "", [.., '/'] folder => folder, var name => name + "/" };
        return new KeyFolder(run.TableBytes, BytesArgument.Parse(prefix, "--prefix", escaped: false));
    }
}
