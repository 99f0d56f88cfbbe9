using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Kv;

/// <summary>The arguments and options that select keys for <c>kv get</c>, <c>del</c> and <c>watch</c>.</summary>
internal sealed class KeyOptions
{
    private readonly Positional<string?> _key = new("KEY", "One key, or the first key of a range.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly Positional<string?> _end =
        new("RANGE_END", "Select the keys from KEY up to, but not including, this one.") { Arity = ArgumentArity.ZeroOrOne };

    private readonly ValueOption<string?> _prefix = new("--prefix", "PREFIX", "Select the keys that begin with this prefix.");
    private readonly ValueOption<string?> _from = new("--from", "KEY", "Select this key and all keys after it.");
    private readonly Flag _all = new("--all", "Select all keys of the table.");
    private readonly Flag _escaped = BytesArgument.MakeEscapedOption();
    private readonly string _ways;

    /// <param name="isReading">
    /// True to add --from and --all. <c>kv del</c> does not offer these options, because they could wipe the default table.
    /// </param>
    public KeyOptions(Command command, bool isReading)
    {
        command.Add(_key);
        command.Add(_end);
        foreach (Option option in isReading ? (Option[])[_prefix, _from, _all, _escaped] : [_prefix, _escaped])
            command.Add(option);
        _ways = isReading
            ? "`KEY`, `KEY RANGE_END`, `--prefix PREFIX`, `--from KEY` or `--all`"
            : "`KEY`, `KEY RANGE_END` or `--prefix PREFIX`";
    }

    public KeySelection Select(Invocation run)
    {
        return (run.Get(_key), run.Get(_prefix), run.Get(_from), run.Get(_all)) switch
        {
            ({ } key, null, null, false) => new(Bytes(key, _key), run.Get(_end) is { } end ? Bytes(end, _end) : ByteString.Empty),
            (null, { } prefix, null, false) => KeySelection.Prefix(Bytes(prefix, _prefix)),
            (null, null, { } first, false) => KeySelection.From(Bytes(first, _from)),
            (null, null, null, true) => KeySelection.All,
            _ => throw CommandException.Usage($"to select keys, specify exactly one of {_ways}"),
        };

        // Reject empty arguments, so that an unset shell variable cannot select unintended keys.
        ByteString Bytes(string text, Symbol source) => text.Length > 0
            ? BytesArgument.Parse(text, source.Name, run.Get(_escaped))
            : throw CommandException.Usage($"{source.Name} is empty", $"check for an unset shell variable; select keys with {_ways}");
    }
}
