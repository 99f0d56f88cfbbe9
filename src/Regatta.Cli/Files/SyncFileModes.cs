using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>Chooses the Unix permissions of the files that <c>regatta sync</c> writes.</summary>
/// <param name="options">The <c>--mode</c> arguments, each in the form <c>[PATTERN=]MODE</c>.</param>
internal sealed class SyncFileModes(IEnumerable<string> options)
{
    /// <summary>640, so that an application under another account can get access through a group, such as a pod's fsGroup.</summary>
    public const UnixFileMode GroupReadable = UnixFileMode.UserRead | UnixFileMode.UserWrite | UnixFileMode.GroupRead;

    public const UnixFileMode WorldReadable = GroupReadable | UnixFileMode.OtherRead;

    /// <summary>755, so that the mode of each file alone decides who can read it.</summary>
    public const UnixFileMode DirectoryMode =
        WorldReadable | UnixFileMode.UserExecute | UnixFileMode.GroupExecute | UnixFileMode.OtherExecute;

    /// <summary>The last matching rule wins. Rules without a pattern are sorted first, so they never override one with a pattern.</summary>
    private readonly FileModeRule[] _rules = [.. options.Select(Parse).OrderBy(static rule => rule.Pattern is not null)];

    /// <returns>Null if no rule matches.</returns>
    public UnixFileMode? FindMode(string path) => Array.FindLast(_rules, rule => rule.Pattern?.MatchesFileOrParent(path) ?? true)?.Mode;

    public IEnumerable<string> FindUnmatchedPatterns(IReadOnlyCollection<string> paths) =>
        _rules.Where(rule => rule.Pattern is { } pattern && !paths.Any(pattern.MatchesFileOrParent)).Select(static rule => rule.OptionText);

    private static FileModeRule Parse(string option)
    {
        int separator = option.LastIndexOf('=');
        string digits = option[(separator + 1)..].TrimStart('0');
        // The mode must let the owner read, because `regatta sync` reads its own files.
        if (digits is not [>= '4' and <= '7', >= '0' and <= '7', >= '0' and <= '7'])
            throw CommandException.UsageError(
                $"--mode {option} is not valid: expected an octal mode from 400 to 777", "for example, --mode 640 or --mode '*.key=600'");
        GitignorePattern? pattern = separator < 0 ? null : new GitignorePattern(option[..separator], "--mode");
        return new FileModeRule(option, pattern, (UnixFileMode)Convert.ToInt32(digits, 8));
    }

    private sealed record FileModeRule(string OptionText, GitignorePattern? Pattern, UnixFileMode Mode);
}
