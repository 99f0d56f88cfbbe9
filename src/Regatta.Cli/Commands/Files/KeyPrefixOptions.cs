using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

internal sealed class KeyPrefixOptions
{
    private readonly ValueOption<string?> _prefixOption;
    private readonly Option _tableOption;

    /// <summary>For a command whose first argument can be a directory.</summary>
    public KeyPrefixOptions(Command command, CommonCliOptions common)
        : this(command, common, "Select the keys that begin with this prefix. If keys stand for files, it must end with a slash.")
    {
    }

    public KeyPrefixOptions(Command command, CommonCliOptions common, string description)
    {
        _prefixOption = new("--prefix", "PREFIX", description);
        _tableOption = common.Table;
        command.Add(_prefixOption);
        command.Add(common.Table);
        common.WithClientOptions(command);
    }

    /// <summary>Refuses the options that select keys, and the given others, together with a mode that is not about keys.</summary>
    public void ThrowIfUsedWith(CommandInvocation run, Option mode, Option[] others)
    {
        if (others.Prepend(_tableOption).Prepend(_prefixOption).FirstOrDefault(run.IsSpecified) is { } option)
            throw CommandException.UsageError($"{option.Name} cannot be used with {mode.Name}");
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

    /// <summary>Like <see cref="GetFolder"/>, for keys that do not stand for files. Their separator need not be a slash.</summary>
    public KeyFolder GetSeparatedPrefix(CommandInvocation run)
    {
        if (run.Get(_prefixOption) is [.., var last] text && (char.IsLetterOrDigit(last) || char.IsWhiteSpace(last)))
        {
            throw CommandException.UsageError(
                "--prefix must end with a slash or another separator, so that it matches no longer name", $"write --prefix {text}/");
        }

        return new KeyFolder(run.TableNameUtf8, GetPrefix(run, escaped: false));
    }
}
