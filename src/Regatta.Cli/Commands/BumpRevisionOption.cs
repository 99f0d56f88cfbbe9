using Regatta.Cli.Input;

namespace Regatta.Cli.Commands;

internal static class BumpRevisionOption
{
    public static ValueOption<ulong> Create() => new(
        "--bump-revision", "COUNT",
        "Advance revisions by this additional amount. A recovery already advances them to 100,000 for each second since 2026, so "
            + "you only need this if the clock is wrong or an earlier recovery used this option. With `site promote --force` at "
            + "the leader site, it begins a new epoch, so that fenced follower sites take that site's state.");
}
