namespace Regatta.Cli.Running;

/// <summary>Exit codes for scripts. Documented in docs/reference/cli.md, which is generated from <see cref="Meanings"/>.</summary>
internal static class ExitCode
{
    public const int Ok = 0;
    public const int Failed = 1;
    public const int Usage = 2;
    public const int NotFound = 3;
    public const int Unreachable = 4;
    public const int OutcomeUnknown = 5;
    public const int Applied = 6;
    public const int Unchecked = 7;
    public const int Stuck = 8;
    public const int Interrupted = 130;
    public const int ClosedPipe = 141;

    public static readonly (int Code, string Meaning)[] Meanings =
    [
        (Ok, "Success."),
        (Failed, "The request was rejected or failed, and nothing was written. For a node: it stopped after a failure. "
            + "For `diff`: there are differences. For `release status --watch` and `apply --wait`: the release was aborted."),
        (Usage, "The command line, configuration or input is invalid. Nothing was written. `diff` also uses it for a rejected request."),
        (NotFound, "`kv get`, `diff`, `export` or `sync --once` found no matching keys."),
        (Unreachable, "No node was reachable or responded in time. Nothing was changed."),
        (OutcomeUnknown, "A write was sent, but the response was lost. The write may have been applied."),
        (Applied, "A write was applied, but a later step failed, as described in the message. Do not retry the write. "
            + "For `table purge`: some places may still have the data, and you can run it again."),
        (Unchecked, "`status` found no problem, but could not check everything. If it finds a problem, it exits with 1."),
        (Stuck, "The release that the command was waiting for is stuck. It is still in progress."),
        (Interrupted, "The command was interrupted by Ctrl-C or SIGTERM."),
        (ClosedPipe, "The output pipe was closed."),
    ];
}
