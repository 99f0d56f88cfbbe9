using Regatta.Cli.Input;

namespace Regatta.Cli.Commands;

/// <summary>The <c>--bump-revision</c> option of the recovery commands that make revisions jump ahead (a history break).</summary>
internal static class BumpRevision
{
    public static ValueOption<ulong> Create() => new(
        "--bump-revision", "COUNT",
        "Advance revisions by this additional amount. A recovery already advances them to 100,000 for each second since 2026, so "
            + "you only need this if the clock is wrong or an earlier recovery used this option. With `site promote --force` at "
            + "the leader site, it begins a new epoch, so that fenced follower sites take that site's state.");
}
