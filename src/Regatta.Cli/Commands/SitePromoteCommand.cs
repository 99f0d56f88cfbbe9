using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site promote</c>: makes a follower site the leader site.</summary>
internal static class SitePromoteCommand
{
    private static readonly string[] Columns = ["table", "revision", "former_leader_revision"];

    // The node waits for sites that do not answer.
    private static readonly TimeSpan LeastPlanTimeout = TimeSpan.FromSeconds(15);

    public static Command Create(CommonOptions common)
    {
        Flag force = new("--force",
            "The leader site is lost. Prints a plan and asks; then takes what this site lacks from all sites that answer. Writes that none "
                + "of them has are given up; if the leader site returns, it keeps them for `regatta site surplus`.");
        ValueOption<string> giveUp = new(
            "--give-up-tables", "NAMES",
            "With --force: remove these tables if no site that answers has all of them. Separated by commas.", defaultValue: "");
        ValueOption<string> skip = new(
            "--skip-sites", "NAMES", "With --force: take nothing from these sites, as the plan names them. Separated by commas.",
            defaultValue: "");
        ValueOption<ulong> bump = BumpRevision.Create();
        Command command = new(
            "promote",
            "Make this follower site the leader site, and the former one a follower site. No write is lost, and writes wait for less than "
                + "two seconds. Prints for each table the last revision of the former leader site that this site has, "
                + "and the last one that the former leader site is known to have had. Can be repeated.")
        {
            force, giveUp, skip, bump,
        };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            PromoteRequest request = new()
            {
                Force = run.Get(force),
                BumpRevision = run.Get(bump),
                GiveUpTables = { CommaList.Split(run.Get(giveUp)) },
                SkipSites = { CommaList.Split(run.Get(skip)) },
            };
            if (!request.Force && (confirmation.IsDryRun(run) || request.GiveUpTables.Count + request.SkipSites.Count > 0))
                throw CommandException.Usage("--dry-run, --give-up-tables and --skip-sites need --force", "without it no write is lost");
            if (request.Force && !await ConfirmAsync(run, confirmation, request, token))
                return;
            using RegattaClient client = PatientClient.Of(run, request.Force ? PatientClient.FetchTimeout : TimeSpan.Zero);
            PromoteResponse reply = await client.Site.PromoteAsync(request, token);
            await run.PrintRowsAsync(
                Columns, reply.Tables.Select(static object?[] (table) => [table.Name, table.Revision, table.FormerLeaderRevision]));
            foreach (PromotedTable table in reply.Tables.Where(static table => table.Revision < table.FormerLeaderRevision))
                run.Warn(
                    $"table {table.Name}: "
                        + $"revisions {table.Revision + 1} to {table.FormerLeaderRevision} of the former leader site are missing here");
        });
    }

    /// <summary>Shows the plan, and adds it to the request.</summary>
    /// <returns>False: there is nothing to do.</returns>
    private static async Task<bool> ConfirmAsync(Invocation run, Confirmation confirmation, PromoteRequest request, CancellationToken token)
    {
        using RegattaClient client = PatientClient.Of(run, LeastPlanTimeout);
        PromotionPlan plan = await client.Site.PlanPromotionAsync(new() { SkipSites = { request.SkipSites } }, token);
        if (plan.Leads)
        {
            run.Warn("this site is the leader site and accepts writes; nothing was changed");
            return false;
        }

        string[] missing = [.. plan.Tables.Where(static table => table.Missing.Length > 0).Select(static table => table.Name)];
        if (missing.Except(request.GiveUpTables).Any())
        {
            Confirmation.Show(run, PromotionPlanText.Of(plan));
            throw new CommandException(
                ExitCode.Failed, $"no site that answers has all of {string.Join(", ", missing)}; nothing was changed",
                $"start a site that has the data, or go on without it: --give-up-tables {string.Join(',', missing)}");
        }

        request.Planned.AddRange(plan.Tables);
        return await confirmation.ConfirmAsync(run, PromotionPlanText.Of(plan), "promote", token);
    }
}
