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
        Flag fromGo = new("--from-go-regatta",
            "The leader site runs Go Regatta. Compares all keys and values with it, prints a plan and asks; then checks that nobody else "
                + "writes there, and takes over. With --dry-run it only compares.");
        ValueOption<string> giveUp = new(
            "--give-up-tables", "NAMES",
            "With --force: remove these tables if no site that answers has all of them. With --from-go-regatta: go on without these "
                + "tables, whose names are not allowed here. Separated by commas.",
            defaultValue: "");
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
            force, fromGo, giveUp, skip, bump,
        };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            PromoteRequest request = new()
            {
                Force = run.Get(force),
                FromGoRegatta = run.Get(fromGo),
                BumpRevision = run.Get(bump),
                GiveUpTables = { CommaList.Split(run.Get(giveUp)) },
                SkipSites = { CommaList.Split(run.Get(skip)) },
            };
            bool hasPlan = request.Force || request.FromGoRegatta;
            if (request.FromGoRegatta && (request.Force || request.SkipSites.Count > 0))
                throw CommandException.Usage(
                    "--from-go-regatta excludes --force and --skip-sites", "if Go Regatta is lost, use --force alone");
            if (!hasPlan && (confirmation.IsDryRun(run) || request.GiveUpTables.Count + request.SkipSites.Count > 0))
                throw CommandException.Usage("--dry-run, --give-up-tables and --skip-sites need --force", "without it no write is lost");
            if (hasPlan && !await ConfirmAsync(run, confirmation, request, token))
                return ExitCode.Ok;
            using RegattaClient client = PatientClient.Of(run, hasPlan ? PatientClient.FetchTimeout : TimeSpan.Zero);
            PromoteResponse reply = await client.Site.PromoteAsync(request, token);
            await run.PrintRowsAsync(
                Columns, reply.Tables.Select(static object?[] (table) => [table.Name, table.Revision, table.FormerLeaderRevision]));
            PromotedTable[] lacking = [.. reply.Tables.Where(static table => table.Revision < table.FormerLeaderRevision)];
            foreach (PromotedTable table in lacking)
                run.Warn(
                    $"table {table.Name}: "
                        + $"revisions {table.Revision + 1} to {table.FormerLeaderRevision} of the former leader site are missing here");
            // Only the plan of a forced promotion has said that writes may be lost.
            return request.FromGoRegatta && lacking.Length > 0 ? ExitCode.Failed : ExitCode.Ok;
        });
    }

    /// <summary>Shows the plan, and adds it to the request.</summary>
    /// <returns>False: there is nothing to do.</returns>
    private static async Task<bool> ConfirmAsync(Invocation run, Confirmation confirmation, PromoteRequest request, CancellationToken token)
    {
        using RegattaClient client = PatientClient.Of(run, request.FromGoRegatta ? PatientClient.FetchTimeout : LeastPlanTimeout);
        PromotionPlan plan = await client.Site.PlanPromotionAsync(
            new() { SkipSites = { request.SkipSites }, FromGoRegatta = request.FromGoRegatta }, token);
        if (plan.Leads)
        {
            run.Warn("this site is the leader site and accepts writes; nothing was changed");
            return false;
        }

        string[] missing = [.. plan.Tables.Where(static table => table.Missing.Length > 0).Select(static table => table.Name)];
        string[] lines = request.FromGoRegatta ? PromotionPlanText.FromGoRegatta(plan) : PromotionPlanText.Of(plan);
        if (missing.Except(request.GiveUpTables).Any())
        {
            Confirmation.Show(run, lines);
            (string problem, string remedy) = request.FromGoRegatta
                ? ("this site cannot have", "copy the data to a table with another name")
                : ("no site that answers has all of", "start a site that has the data");
            throw new CommandException(
                ExitCode.Failed, $"{problem} {string.Join(", ", missing)}; nothing was changed",
                $"{remedy}, or go on without it: --give-up-tables {string.Join(',', missing)}");
        }

        request.Planned.AddRange(plan.Tables);
        return await confirmation.ConfirmAsync(run, lines, "promote", token);
    }
}
