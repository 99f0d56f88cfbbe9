using System.CommandLine;
using System.Text;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// Guards a command that can lose data: prints a plan, and asks the operator to confirm it. With --dry-run, the command stops after the
/// plan. Outside a terminal, --yes is required.
/// </summary>
internal sealed class ConfirmationPrompt
{
    private readonly Flag _yesFlag = new("--yes", "Skip the confirmation prompt. Required when not running in a terminal.", "-y");
    private readonly Flag _dryRunFlag = new("--dry-run", "Print the plan without changing anything.");

    public ConfirmationPrompt(Command command)
    {
        command.Add(_yesFlag);
        command.Add(_dryRunFlag);
    }

    public Option DryRunFlag => _dryRunFlag;

    public bool IsDryRun(CommandInvocation run) => run.Get(_dryRunFlag);

    /// <summary>
    /// Whether the operator will be asked to confirm the command's plan. The plan can become outdated while the prompt waits.
    /// </summary>
    public bool WillPrompt(CommandInvocation run) => !run.Get(_yesFlag);

    /// <summary>The plan goes to standard output in a dry run, and to standard error otherwise.</summary>
    /// <param name="plan">
    /// The lines of the plan. They say what the command will do, which data will be lost, and where that data might still be found.
    /// </param>
    /// <param name="expectedInput">What the operator types to confirm, such as the name of the table.</param>
    /// <returns>False if this is a dry run, in which case the command must not change anything.</returns>
    /// <exception cref="CommandException">The operator has not confirmed.</exception>
    public async Task<bool> ConfirmAsync(CommandInvocation run, IEnumerable<string> plan, string expectedInput, CancellationToken token)
    {
        if (IsDryRun(run))
        {
            await PrintDryRunAsync(run, plan);
            return false;
        }

        PrintPlan(run, plan);
        if (run.Get(_yesFlag))
            return true;
        if (!run.Context.InputIsTerminal)
            throw CommandException.UsageError(
                "this command needs confirmation, but standard input is not a terminal; nothing was changed",
                "read the plan above, then add --yes");
        run.Context.StandardError.Write($"Type {expectedInput} to confirm: ");
        using StreamReader reader = new(run.Context.Input, leaveOpen: true);
        if ((await reader.ReadLineAsync(token))?.Trim() != expectedInput)
            throw new CommandException(ExitCode.Failed, $"not confirmed, because you did not type {expectedInput}; nothing was changed");
        return true;
    }

    /// <summary>Gets the plan from a dry run at the server, asks for confirmation, and then makes the change.</summary>
    /// <param name="change">Sends the request. Called with true for the dry run, and with false for the real change.</param>
    public async Task ConfirmAndApplyAsync(
        CommandInvocation run, string sites, Func<bool, Task<SiteChange>> change, CancellationToken token)
    {
        if (await ConfirmAsync(run, (await change(true)).Plan, sites, token))
            await run.PrintFieldsAsync(("revision", (await change(false)).Revision));
    }

    public static void PrintPlan(CommandInvocation run, IEnumerable<string> plan)
    {
        foreach (string line in plan)
            run.Context.StandardError.WriteLine("plan: " + line);
    }

    private static Task PrintDryRunAsync(CommandInvocation run, IEnumerable<string> plan)
    {
        if (run.GetFormat() != OutputFormat.Simple)
            return run.PrintRowsAsync(["plan"], plan.Select(static line => (object[])[line]));
        // The keys and values in a plan are already escaped, so their backslashes must stay as they are.
        return run.Context.PrintAsync(output =>
        {
            foreach (string line in plan)
                output.WriteLine(ByteEscaping.EscapeForTerminal(Encoding.UTF8.GetBytes(line)).ReplaceLineEndings(@"\n"));
        });
    }
}
