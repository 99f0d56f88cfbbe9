using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;

namespace Regatta.Cli.Commands.Administration;

/// <summary><c>regatta apply --admin</c>: makes the tables, rules and quotas of a site match a file.</summary>
/// <remarks>The changes are separate calls. If one fails, another run makes the rest.</remarks>
internal sealed class AdminApply(CommandInvocation run, AdminPlan plan, SignInInfo caller)
{
    private int _appliedCount;

    public static async Task RunAsync(CommandInvocation run, string path, bool prunes, ConfirmationPrompt prompt, CancellationToken token)
    {
        YamlField file = YamlField.Read("the file", path);
        AdminState site = await AdminState.ReadAsync(run, token);
        AdminPlan plan = new(site, AdminFileReader.Read(file, site), prunes);
        SignInInfo identity = await run.Client.Access.GetSignInAsync(token);
        await new AdminApply(run, plan, identity).ConfirmAndApplyAsync(prompt, token);
    }

    private async Task ConfirmAndApplyAsync(ConfirmationPrompt prompt, CancellationToken token)
    {
        ThrowIfLockedOut();
        List<string> lines = plan.ChangeCount == 0 ? ["no changes", .. plan.Describe()] : [.. plan.Describe()];
        lines.AddRange(await QuotaText.DescribeExceededAsync(run, plan.Sizes, token));
        TableDeletion deletion = await TableDeletion.PlanAsync(run, plan.DeletedTables, prompt, token);
        lines.AddRange(deletion.Plan);
        if (prompt.IsDryRun(run))
        {
            await prompt.ConfirmAsync(run, lines, "", token);
            await deletion.CheckAsync(token);
            return;
        }

        // Everything else can be undone with the earlier file.
        if (plan.DeletedTables.Length > 0)
            await prompt.ConfirmAsync(run, lines, plan.DeletedTables is [var table] ? table : $"{plan.DeletedTables.Length} tables", token);
        else
            ConfirmationPrompt.PrintPlan(run, lines);
        await deletion.ThrowIfReplacedAsync(token);
        try
        {
            await ApplyAsync(run.Client, token);
        }
        catch (RegattaException e) when (_appliedCount > 0)
        {
            (int code, string message, _) = CliErrorPrinter.Describe(e, token);
            throw new CommandException(
                code == ExitCode.Applied ? ExitCode.OutcomeUnknown : code, message,
                $"{_appliedCount} of {plan.ChangeCount} changes were made; run the command again to make the rest");
        }

        await run.PrintFieldsAsync(("changes", plan.ChangeCount));
    }

    private void ThrowIfLockedOut()
    {
        bool changesRules = plan.Grants.Length + plan.Revocations.Length > 0;
        if (!changesRules || plan.FinalRules.Any(MakesCallerAdmin))
            return;
        string hint = caller.Name.Length > 0
            ? $"keep a rule that gives {caller.Name} admin on '*'"
            : "identify yourself with a client certificate or a token (`regatta access token create YOU`), and give that name admin on '*'";
        throw new CommandException(ExitCode.Failed, "the file's rules would lock you out; nothing was changed", hint);
    }

    private bool MakesCallerAdmin(AccessRule rule) => AccessRuleValidation.MakesFullAdmin(rule, caller);

    /// <summary>
    /// A table gets its quota before anybody gets rights to it, and the caller stays an administrator after each step. What cannot be
    /// undone comes last.
    /// </summary>
    private async Task ApplyAsync(RegattaClient client, CancellationToken token)
    {
        await ForEachAsync(plan.NewTables, name => client.Tables.CreateAsync(name, token));
        await ForEachAsync(plan.Sizes, quota => client.Quotas.SetSizeAsync(quota, token));
        await ForEachAsync(plan.Rates, rate => client.Quotas.SetRateAsync(rate, token));
        await ForEachAsync(plan.Grants.OrderByDescending(MakesCallerAdmin), GrantAsync);
        await ForEachAsync(plan.Revocations, rule => client.Access.RevokeAsync(rule, token));
        await ForEachAsync(plan.DeletedTables, name => client.Tables.DeleteAsync(name, token));

        async Task GrantAsync(AccessRule rule)
        {
            foreach (string note in (await client.Access.GrantAsync(rule, token)).Notes)
                run.Warn(note);
        }
    }

    private async Task ForEachAsync<T>(IEnumerable<T> changes, Func<T, Task> apply)
    {
        foreach (T change in changes)
        {
            await apply(change);
            _appliedCount++;
        }
    }
}
