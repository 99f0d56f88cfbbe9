using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

internal sealed class KeyPrefixOptions
{
    private readonly ValueOption<string?> _prefixOption;

    /// <summary>For a command whose first argument can be a directory.</summary>
    public KeyPrefixOptions(Command command, CommonCliOptions common)
        : this(command, common, "Select the keys that begin with this prefix. If keys stand for files, it must end with a slash.")
    {
        // Otherwise, an unset shell variable would select the working directory.
        command.Validators.Add(result =>
        {
            if (result.GetResult(command.Arguments[0])?.Tokens is [{ Value: "" }])
                result.AddError("the path is empty");
        });
    }

    public KeyPrefixOptions(Command command, CommonCliOptions common, string description)
    {
        _prefixOption = new("--prefix", "PREFIX", description);
        command.Add(_prefixOption);
        command.Add(common.Table);
        common.WithClientOptions(command);
        // Otherwise, an unset shell variable would select the whole table.
        command.Validators.Add(result =>
        {
            if (result.GetResult(_prefixOption)?.Tokens is [{ Value: "" }])
                result.AddError("--prefix is empty; omit it to use the whole table");
        });
    }

    public ByteString GetPrefix(CommandInvocation run, bool escaped) =>
        BytesArgument.Parse(run.Get(_prefixOption) ?? "", "--prefix", escaped);

    /// <summary>
    /// Returns the selected folder. The prefix must end with a slash, or <c>--prefix app --prune</c> would also delete the keys under
    /// <c>apple/</c>.
    /// </summary>
    public KeyFolder GetFolder(CommandInvocation run, bool escaped = false)
    {
        if (run.Get(_prefixOption) is [.., not '/'] text)
        {
            throw CommandException.UsageError(
                "--prefix must end with a slash, because it stands for a directory", $"write --prefix {text}/");
        }

        return new KeyFolder(run.TableNameUtf8, GetPrefix(run, escaped));
    }
}
