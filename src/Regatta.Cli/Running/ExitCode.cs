namespace Regatta.Cli.Running;

/// <summary>Exit codes for scripts. Documented in docs/reference/cli.md.</summary>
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
}
