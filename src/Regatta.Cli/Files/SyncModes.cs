using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>
/// Chooses the Unix permissions of the files that <c>regatta sync</c> writes. The default is 644, as in a Kubernetes ConfigMap volume.
/// </summary>
/// <param name="options">The <c>--mode</c> arguments, each in the form <c>[PATTERN=]MODE</c>.</param>
internal sealed class SyncModes(IEnumerable<string> options)
{
    public const UnixFileMode OfDirectories = Default | UnixFileMode.UserExecute | UnixFileMode.GroupExecute | UnixFileMode.OtherExecute;

    private const UnixFileMode Default = UnixFileMode.UserRead | UnixFileMode.UserWrite | UnixFileMode.GroupRead | UnixFileMode.OtherRead;

    /// <summary>The last matching rule wins. Rules without a pattern are sorted first, so they never override one with a pattern.</summary>
    private readonly Rule[] _rules = [.. options.Select(Parse).OrderBy(static rule => rule.Pattern is not null)];

    public UnixFileMode Of(string path) => Array.FindLast(_rules, rule => rule.Pattern?.Covers(path) ?? true)?.Mode ?? Default;

    /// <summary>Returns the <c>--mode</c> arguments whose pattern matches none of the given paths.</summary>
    public IEnumerable<string> Unmatched(IReadOnlyCollection<string> paths) =>
        _rules.Where(rule => rule.Pattern is { } pattern && !paths.Any(pattern.Covers)).Select(static rule => rule.Option);

    private static Rule Parse(string option)
    {
        int separator = option.LastIndexOf('=');
        string digits = option[(separator + 1)..].TrimStart('0');
        // The mode must let the owner read, because `regatta sync` reads its own files.
        if (digits is not [>= '4' and <= '7', >= '0' and <= '7', >= '0' and <= '7'])
            throw CommandException.Usage(
                $"--mode {option} is not valid: expected an octal mode from 400 to 777", "for example, --mode 640 or --mode '*.key=600'");
        PathPattern? pattern = separator < 0 ? null : new PathPattern(option[..separator], "--mode");
        return new Rule(option, pattern, (UnixFileMode)Convert.ToInt32(digits, 8));
    }

    private sealed record Rule(string Option, PathPattern? Pattern, UnixFileMode Mode);
}
