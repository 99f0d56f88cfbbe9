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
    }

    public KeyPrefixOptions(Command command, CommonCliOptions common, string description)
    {
        _prefixOption = new("--prefix", "PREFIX", description);
        command.Add(_prefixOption);
        command.Add(common.Table);
        common.WithClientOptions(command);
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
