using Regatta.Cli.Input;

namespace Regatta.Cli.Commands;

/// <summary>The option <c>--bump-revision</c> of the commands that make a history break.</summary>
internal static class BumpRevision
{
    public static ValueOption<ulong> Create() => new(
        "--bump-revision", "COUNT",
        "After a recovery the revisions jump to at least the time in microseconds. Jump so many further. "
            + "Only needed if the clock is wrong, or if an earlier recovery has used this option.");
}
