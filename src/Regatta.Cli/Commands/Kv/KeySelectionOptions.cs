using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Kv;

internal sealed class KeySelectionOptions
{
    private readonly Positional<string?> _keyArgument =
        new("KEY", "One key, or the first key of a range.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly Positional<string?> _rangeEndArgument =
        new("RANGE_END", "Select the keys from KEY up to, but not including, this one.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly ValueOption<string?> _prefixOption = new("--prefix", "PREFIX", "Select the keys that begin with this prefix.");
    private readonly ValueOption<string?> _fromKeyOption = new("--from", "KEY", "Select this key and all keys after it.");
    private readonly Flag _allKeysFlag = new("--all", "Select all keys of the table.");
    private readonly Flag _escapedFlag = BytesArgument.CreateEscapedOption();
    private readonly string _syntaxHint;

    /// <param name="isReadOnly">
    /// True to add --from and --all. <c>kv del</c> does not offer these options, because they could wipe the default table.
    /// </param>
    public KeySelectionOptions(Command command, bool isReadOnly)
    {
        command.Add(_keyArgument);
        command.Add(_rangeEndArgument);
        Option[] options = isReadOnly ? [_prefixOption, _fromKeyOption, _allKeysFlag, _escapedFlag] : [_prefixOption, _escapedFlag];
        foreach (Option option in options)
            command.Add(option);
        _syntaxHint = isReadOnly
            ? "`KEY`, `KEY RANGE_END`, `--prefix PREFIX`, `--from KEY` or `--all`"
            : "`KEY`, `KEY RANGE_END` or `--prefix PREFIX`";
    }

    public KeySelection GetSelection(CommandInvocation run)
    {
        return (run.Get(_keyArgument), run.Get(_prefixOption), run.Get(_fromKeyOption), run.Get(_allKeysFlag)) switch
        {
            ({ } key, null, null, false) => new(
                ParseKey(key, _keyArgument), run.Get(_rangeEndArgument) is { } end ? ParseKey(end, _rangeEndArgument) : ByteString.Empty),
            (null, { } prefix, null, false) => KeySelection.Prefix(ParseKey(prefix, _prefixOption)),
            (null, null, { } startKey, false) => KeySelection.From(ParseKey(startKey, _fromKeyOption)),
            (null, null, null, true) => KeySelection.All,
            _ => throw CommandException.UsageError($"to select keys, specify exactly one of {_syntaxHint}"),
        };

        ByteString ParseKey(string text, Symbol source) => BytesArgument.Parse(text, source.Name, run.Get(_escapedFlag));
    }
}
