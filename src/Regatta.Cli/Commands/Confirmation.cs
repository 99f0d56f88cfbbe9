using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// The step before a command can lose data: print a plan, stop with --dry-run, ask in a terminal, and need --yes without one.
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

    /// <summary>The operator is asked, and may answer long after the plan was made.</summary>
    public bool Asks(Invocation run) => !run.Get(_yes);

    /// <summary>Prints the plan and asks. The plan is the output of a dry run; otherwise it goes to standard error.</summary>
    /// <param name="plan">One fact per line: what happens, what is lost, and where a better copy is.</param>
    /// <param name="answer">What the operator types to confirm, such as the name of the table.</param>
    /// <returns>False: this is a dry run, and the command must end without a change.</returns>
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
            throw CommandException.Usage("this command needs confirmation; nothing was changed", "read the plan, then add --yes");
        await run.Context.Error.WriteAsync($"Type {answer} to confirm: ");
        using StreamReader reader = new(run.Context.Input, leaveOpen: true);
        return (await reader.ReadLineAsync(token))?.Trim() == answer
            ? true
            : throw new CommandException(ExitCode.Failed, "not confirmed; nothing was changed");
    }

    /// <summary>Gets the plan from a dry run at the server, asks, and then makes the change.</summary>
    /// <param name="change">Its argument is true for the dry run.</param>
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
