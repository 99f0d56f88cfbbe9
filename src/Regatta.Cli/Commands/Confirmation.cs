using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// Guards a command that can lose data: prints a plan, and asks the operator to confirm it. With --dry-run, the command stops after the
/// plan. Outside a terminal, --yes is required.
/// </summary>
internal sealed class Confirmation
{
    private readonly Flag _yes = new("--yes", "Skip the confirmation prompt. Required when not running in a terminal.", "-y");
    private readonly Flag _dryRun = new("--dry-run", "Print the plan without changing anything.");

    /// <summary>Adds --yes and --dry-run to a command.</summary>
    public Confirmation(Command command)
    {
        command.Add(_yes);
        command.Add(_dryRun);
    }

    public bool IsDryRun(Invocation run) => run.Get(_dryRun);

    /// <summary>
    /// Whether the operator will be asked to confirm the command's plan. The plan can become outdated while the prompt waits.
    /// </summary>
    public bool Asks(Invocation run) => !run.Get(_yes);

    /// <summary>
    /// Prints the plan and asks for confirmation. The plan goes to standard output in a dry run, and to standard error otherwise.
    /// </summary>
    /// <param name="plan">
    /// The lines of the plan. They say what the command will do, which data will be lost, and where that data might still be found.
    /// </param>
    /// <param name="answer">What the operator types to confirm, such as the name of the table.</param>
    /// <returns>False if this is a dry run, in which case the command must not change anything.</returns>
    /// <exception cref="CommandException">The operator has not confirmed.</exception>
    public async Task<bool> ConfirmAsync(Invocation run, IEnumerable<string> plan, string answer, CancellationToken token)
    {
        if (IsDryRun(run))
        {
            await run.PrintRowsAsync(["plan"], plan.Select(static line => (object[])[line]), OutputFormat.Simple);
            return false;
        }

        Show(run, plan);
        if (run.Get(_yes))
            return true;
        if (!run.Context.InputIsTerminal)
            throw CommandException.Usage(
                "this command needs confirmation, but standard input is not a terminal; nothing was changed",
                "read the plan above, then add --yes");
        await run.Context.Error.WriteAsync($"Type {answer} to confirm: ");
        using StreamReader reader = new(run.Context.Input, leaveOpen: true);
        return (await reader.ReadLineAsync(token))?.Trim() == answer
            ? true
            : throw new CommandException(ExitCode.Failed, $"not confirmed, because you did not type {answer}; nothing was changed");
    }

    /// <summary>Gets the plan from a dry run at the server, asks for confirmation, and then makes the change.</summary>
    /// <param name="change">Sends the request. Called with true for the dry run, and with false for the real change.</param>
    public async Task ChangeSitesAsync(Invocation run, string sites, Func<bool, Task<SiteChange>> change, CancellationToken token)
    {
        if (await ConfirmAsync(run, (await change(true)).Plan, sites, token))
            await run.PrintFieldsAsync(("revision", (await change(false)).Revision));
    }

    /// <summary>Prints a plan on standard error.</summary>
    public static void Show(Invocation run, IEnumerable<string> plan)
    {
        foreach (string line in plan)
            run.Context.Error.WriteLine("plan: " + line);
    }
}
