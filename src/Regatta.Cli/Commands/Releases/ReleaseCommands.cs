using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>
/// Defines <c>regatta release</c> and its subcommands <c>init</c> and <c>remove</c>, which turn staged releases on and off.
/// </summary>
internal static class ReleaseCommands
{
    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("release", "Release changes to one group of sites (a ring) at a time, and stop the bad ones.")
        {
            Init(common), ReviewCommands.Start(common), ProgressCommands.Status(common),
            StepCommands.Approve(common), StepCommands.Promote(common), StepCommands.Pause(common), StepCommands.Resume(common),
            StepCommands.Abort(common), ReviewCommands.Rollback(common), StepCommands.Hotfix(common), ProgressCommands.Log(common),
            Remove(common),
        });

    private static Command Init(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        ValueOption<string> plan = new("--plan", "FILE", "YAML file with the rings, checks and guards.") { Required = true };
        Command command = new("init",
            "Turn on staged releases for a table, or replace its plan. From then on, clients read TABLE and write to TABLE@draft. "
                + "Copies the table once per ring and once for the draft.") { name, plan, common.Message };
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            InitReleasesRequest request = new() { Table = table.Name, Plan = PlanFile.Read(run.Get(plan)) };
            using RegattaClient client = PatientClient.Of(run, PatientClient.FetchTimeout);
            try
            {
                await table.PrintAsync(await client.Releases.InitAsync(request, token));
            }
            catch (RegattaException e) when (e.Metadata.TryGetValue("line", out string? line))
            {
                throw new CommandException(
                    e.Status == StatusCode.InvalidArgument ? ExitCode.Usage : ExitCode.Failed,
                    $"{run.Get(plan)}, line {line}: {e.Metadata["problem"]}");
            }
        });
    }

    private static Command Remove(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        Flag discard = new("--discard-draft", "Proceed even if the draft has unreleased changes. They are lost.");
        Command command = new("remove",
            "Turn off staged releases. The table keeps its released content and accepts writes again. "
                + "Prints a plan and asks for confirmation.") { name, discard, common.Message };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseStatus status = await table.RequireIdleAsync(token);
            string[] plan =
            [
                $"table {table.Name} keeps release {status.Stable} and its hotfixes; writes will reach all sites at once",
                $"delete {table.Draft}{(run.Get(discard) ? " with any unreleased changes" : "")}, the plan and all earlier releases",
                "watches of the table end, and their clients must read it again",
            ];
            if (!await confirmation.ConfirmAsync(run, plan, table.Name, token))
                return;
            using RegattaClient client = PatientClient.Of(run, PatientClient.FetchTimeout);
            await client.Releases.RemoveAsync(new RemoveReleasesRequest { Table = table.Name, DiscardDraft = run.Get(discard) }, token);
            await run.PrintFieldsAsync(("unstaged", table.Name));
        });
    }
}
