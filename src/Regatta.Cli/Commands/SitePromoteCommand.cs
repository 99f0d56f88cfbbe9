using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class SitePromoteCommand
{
    private static readonly string[] OutputColumns = ["table", "revision", "former_leader_revision"];

    // Plans and handovers need a long timeout, because the node waits for sites that do not answer.
    private static readonly TimeSpan MinPlanTimeout = TimeSpan.FromSeconds(15);

    public static Command Create(CommonCliOptions common)
    {
        Flag force = new("--force",
            "Promote this site when the leader site is lost. Prints a plan, asks for confirmation, and catches up from all reachable "
                + "sites. Writes that none of them received are discarded. If the old leader site comes back, `regatta site surplus` lists "
                + "them there.");
        Flag oldLeaderStopped = new("--old-leader-stopped",
            "With --force, confirm that no other site leads: the old leader site is stopped, and stays so until it can reach this site. "
                + "Required if there are no witnesses. If there are, it does not replace their votes.");
        Flag acceptLoss = new("--accept-loss",
            "With --force, give up the writes of all sites that the plan lists as a loss: standbys that do not answer, and trusted sites "
                + "that are ahead but cannot be fetched from. It does not override a site that refuses this one.");
        Flag fromGo = new("--from-go-regatta",
            "Take over from a leader site that runs Go Regatta. Compares all keys and values, prints a plan, asks for confirmation, and "
                + "checks that no one else is writing there. With --dry-run, only runs the comparison.");
        ValueOption<string> giveUpTables = new(
            "--give-up-tables", "NAMES",
            "Comma-separated list of tables to abandon. With --force, they are removed if this site cannot get a complete copy. With "
                + "--from-go-regatta, use this to skip tables whose names are not valid in Regatta.",
            defaultValue: "");
        ValueOption<string> skipSites = new(
            "--skip-sites", "NAMES",
            "With --force, a comma-separated list of sites not to catch up from. Use the names shown in the plan, or '*' for all. "
                + "Without --force, the follower sites that need not reach this site.",
            defaultValue: "");
        ValueOption<string> trustSites = new(
            "--trust-sites", "NAMES",
            "With --force, a comma-separated list of sites to catch up from although they lack the right to be promoted. Anyone who "
                + "controls such a site can plant data and access rules.",
            defaultValue: "");
        Flag withoutWitnesses = new("--without-witnesses",
            "With --force, remove the witnesses without asking them, because most of them are lost for good. If the old leader site is "
                + "still running, two sites can then accept writes.");
        ValueOption<ulong> bump = BumpRevisionOption.Create();
        Command command = new(
            "promote",
            "Make this follower site the leader site, and turn the current leader site into a follower. No writes are lost, and writes "
                + "pause for less than two seconds. For each table, prints the last revision received from the old leader site and the "
                + "last revision that site is known to have had. Safe to run again.")
        {
            force, oldLeaderStopped, acceptLoss, fromGo, giveUpTables, skipSites, trustSites, withoutWitnesses, bump,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            PromoteRequest request = new()
            {
                Force = run.Get(force),
                FromGoRegatta = run.Get(fromGo),
                BumpRevision = run.Get(bump),
                GiveUpTables = { CommaList.Split(run.Get(giveUpTables)) },
                SkipSites = { CommaList.Split(run.Get(skipSites)) },
                TrustSites = { CommaList.Split(run.Get(trustSites)) },
                WithoutWitnesses = run.Get(withoutWitnesses),
                OldLeaderStopped = run.Get(oldLeaderStopped),
                AcceptLoss = run.Get(acceptLoss),
            };
            bool hasPlan = request.Force || request.FromGoRegatta;
            if (request.FromGoRegatta && (request.Force || request.SkipSites.Count > 0))
                throw CommandException.UsageError(
                    "--from-go-regatta cannot be used with --force or --skip-sites",
                    "if the Go Regatta leader site is running, omit --force and --skip-sites; if it is lost, "
                    + "use --force instead of --from-go-regatta");
            if (!hasPlan && (confirmation.IsDryRun(run) || request.GiveUpTables.Count > 0))
                throw CommandException.UsageError("--dry-run and --give-up-tables cannot be used in a planned promotion",
                    "omit them: a planned promotion loses no writes; add --force only if the leader site is lost");
            if (!request.Force && request.TrustSites.Count > 0)
                throw CommandException.UsageError("--trust-sites needs --force",
                    "omit --trust-sites for a planned promotion; add --force only if the leader site is lost");
            if (request is { Force: false, WithoutWitnesses: true })
                throw CommandException.UsageError(
                    "--without-witnesses needs --force",
                    "for a planned promotion, omit --without-witnesses; to stop using witnesses, run `regatta site witnesses --off`");
            if (!request.Force && (request.OldLeaderStopped || request.AcceptLoss))
                throw CommandException.UsageError("--old-leader-stopped and --accept-loss need --force",
                    "omit them: a planned promotion loses no writes; add --force only if the leader site is lost");
            string site = await run.PinSiteAsync(token);
            PromoteResponse reply;
            try
            {
                if (hasPlan && !await ConfirmAsync(run, confirmation, request, site, token))
                    return ExitCode.Ok;
                reply = await CallAsync(run, hasPlan, "promoting the site", client => PromoteAsync(client, request, token));
            }
            catch (RegattaException e) when (e.Metadata.ContainsKey(ErrorDetails.CommandKey))
            {
                throw new CommandException(ExitCode.Failed, CompleteCommand(e.Message, run, confirmation));
            }

            await run.PrintRowsAsync(
                OutputColumns, reply.Tables.Select(static object?[] (table) => [table.Name, table.Revision, table.FormerLeaderRevision]));
            if (request.Force)
            {
                run.Context.StandardError.WriteLine(
                    "the former leader site's revisions are the last known ones; any writes that it accepted after them are lost");
            }

            run.Context.StandardError.WriteLine($"{site} is now the leader site");
            WarnUnconfirmedNodes(run, reply.UnconfirmedAddresses);
            PromotedTable[] incompleteTables = [.. reply.Tables.Where(static table => table.Revision < table.FormerLeaderRevision)];
            foreach (PromotedTable table in incompleteTables)
                run.Warn(DescribeLoss(table, request));
            // Treat missing revisions as a failure only when migrating from Go Regatta (jamf/regatta). In a forced promotion, the operator
            // has already accepted the loss.
            return request.FromGoRegatta && incompleteTables.Length > 0 ? ExitCode.Failed : ExitCode.Ok;
        });
    }

    /// <summary>Adds this command's own options to the one that ends a refusal. Without them it could promote another site.</summary>
    private static string CompleteCommand(string refusal, CommandInvocation run, ConfirmationPrompt confirmation) =>
        $"{refusal.TrimEnd('`')}{(confirmation.WillPrompt(run) ? "" : " --yes")}{run.SuggestedFlags.CurrentFlagsText}`";

    private static async Task<T> CallAsync<T>(CommandInvocation run, bool mayReadTables, string activity, Func<RegattaClient, Task<T>> call)
    {
        if (mayReadTables)
            return await LongRunningCall.RunAsync(run, activity, call, LongRunningCall.TableFetchTimeout);
        using RegattaClient client = LongRunningCall.CreateClient(run, MinPlanTimeout);
        return await call(client);
    }

    private static string DescribeLoss(PromotedTable table, PromoteRequest request)
    {
        bool hasFallenBack = request.Planned.Any(
            planned => planned.FallsBack && planned.Name == table.Name && planned.FormerLeaderRevision > table.Revision);
        if (hasFallenBack)
            return $"table {table.Name}: the latest restore or replacement is missing here, and so are the writes after it";
        return $"table {table.Name}: revisions {table.Revision + 1} to {table.FormerLeaderRevision} of the former leader site "
            + "are missing here";
    }

    private static void WarnUnconfirmedNodes(CommandInvocation run, IEnumerable<string> addresses)
    {
        foreach (string address in addresses)
            run.Warn($"the node at {address} has not confirmed the promotion; "
                + "if it belongs to a former leader site, stop the node, or it may accept writes that will be lost");
    }

    private static async Task<PromoteResponse> PromoteAsync(RegattaClient client, PromoteRequest request, CancellationToken token)
    {
        try
        {
            return await client.Site.PromoteAsync(request, token);
        }
        catch (RegattaException e) when (e.Kind is FailureKind.TimedOut or FailureKind.Unreachable)
        {
            throw new CommandException(ExitCode.OutcomeUnknown, e.Message,
                "the promotion may have begun, and writes wait until it ends: repeat the command, or see `regatta status`");
        }
    }

    /// <summary>Gets the promotion plan, adds it to the request, and asks for confirmation.</summary>
    /// <returns>False for a dry run, or if there is nothing to do.</returns>
    private static async Task<bool> ConfirmAsync(
        CommandInvocation run, ConfirmationPrompt confirmation, PromoteRequest request, string site, CancellationToken token)
    {
        PlanPromotionRequest planRequest = new()
        {
            SkipSites = { request.SkipSites },
            TrustSites = { request.TrustSites },
            FromGoRegatta = request.FromGoRegatta,
            BumpRevision = request.BumpRevision,
            WithoutWitnesses = request.WithoutWitnesses,
            OldLeaderStopped = request.OldLeaderStopped,
            AcceptLoss = request.AcceptLoss,
            GiveUpTables = { request.GiveUpTables },
        };
        PromotionPlan plan =
            await CallAsync(
                run, request.FromGoRegatta, "comparing the tables", client => client.Site.PlanPromotionAsync(planRequest, token));
        string[] witnesses = SitePromotionPlanText.DescribeWitnesses(plan, request.WithoutWitnesses);
        if (plan.Renews)
            return await confirmation.ConfirmAsync(run, [.. SitePromotionPlanText.DescribeNewEpoch(site), .. witnesses], "promote", token);
        if (plan.Leads)
        {
            run.Warn("this site is the leader site and accepts writes; nothing was changed"
                + (request.Force ? ". To begin a new epoch anyway, add a --bump-revision that differs from the last one" : ""));
            WarnUnconfirmedNodes(run, plan.UnconfirmedAddresses);
            return false;
        }

        string[] missingTables =
            [.. plan.Tables.Where(static table => table.Missing.Length > 0 && !table.IsRebuilt).Select(static table => table.Name)];
        string[] lines = request.FromGoRegatta
            ? SitePromotionPlanText.DescribeTakeoverFromGoRegatta(plan, site)
            : SitePromotionPlanText.Describe(plan, site);
        bool lacksTables = missingTables.Except(request.GiveUpTables).Any();
        if (plan.Refusal.Length > 0)
        {
            string refusal = CompleteCommand(plan.Refusal, run, confirmation);
            if (confirmation.IsDryRun(run) && !lacksTables)
                return await confirmation.ConfirmAsync(run, [.. lines, .. witnesses, refusal], "promote", token);
            ConfirmationPrompt.PrintPlan(run, [.. lines, .. witnesses]);
            throw new CommandException(ExitCode.Failed, refusal);
        }

        if (lacksTables)
        {
            ConfirmationPrompt.PrintPlan(run, lines);
            (string problem, string hint) = request.FromGoRegatta
                ? ("cannot promote: these Go Regatta tables have names that are not valid in Regatta:",
                    "at the leader site, copy any data that you need to tables with valid names; then skip the old tables")
                : ("cannot promote: this site cannot get a complete copy of these tables:",
                    "start or promote a site that has the data, or remove these tables and lose their data");
            throw new CommandException(
                ExitCode.Failed, $"{problem} {string.Join(", ", missingTables)}; nothing was changed",
                $"{hint} with --give-up-tables {string.Join(',', missingTables)}");
        }

        request.Planned.AddRange(plan.Tables);
        request.PlannedSites.AddRange(plan.Sites.Select(static asked => new AskedSite { Name = asked.Name, IsLoss = asked.IsLoss }));
        return await confirmation.ConfirmAsync(run, [.. lines, .. witnesses], "promote", token);
    }
}
