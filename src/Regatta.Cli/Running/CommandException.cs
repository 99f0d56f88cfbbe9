namespace Regatta.Cli.Running;

internal class CommandException(int exitCode, string message, string hint = "") : Exception(message)
{
    public int ExitCode { get; } = exitCode;

    /// <summary>What the user can do; empty if the message is enough.</summary>
    public string Hint { get; } = hint;

    public static CommandException UsageError(string message, string hint = "") => new(Running.ExitCode.Usage, message, hint);
}
