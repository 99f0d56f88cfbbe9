using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

internal static class ReleaseCommands
{
    public static Command Create(CommonCliOptions common) =>
        common.WithClientOptions(new Command("release", "Release changes to one group of sites (a ring) at a time, and stop the bad ones.")
        {
            BuildInit(common), ReleaseStartCommands.BuildStart(common), ReleaseStatusCommands.BuildStatus(common),
            ReleaseControlCommands.BuildApprove(common), ReleaseControlCommands.BuildPromote(common),
            ReleaseControlCommands.BuildPause(common), ReleaseControlCommands.BuildResume(common),
            ReleaseControlCommands.BuildAbort(common), ReleaseStartCommands.BuildRollback(common),
            ReleaseControlCommands.BuildHotfix(common), ReleaseStatusCommands.BuildLog(common), BuildRemove(common),
        });

    private static Command BuildInit(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        ValueOption<string> plan = new("--plan", "FILE", "YAML file with the rings, checks and guards.") { Required = true };
        Command command = new("init",
            "Turn on staged releases for a table, or replace its plan. From then on, clients read TABLE and write to TABLE@draft. "
                + "Copies the table once per ring and once for the draft.") { name, plan, common.WriteMessageOption };
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            InitReleasesRequest request = new() { Table = table.TableName, Plan = ReleasePlanParser.Read(run.Get(plan)) };
            using RegattaClient client = LongRunningCall.CreateClient(run, LongRunningCall.TableFetchTimeout);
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

    private static Command BuildRemove(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        Flag discard = new("--discard-draft", "Proceed even if the draft has unreleased changes. They are lost.");
        Command command = new("remove",
            "Turn off staged releases. The table keeps its released content and accepts writes again. "
                + "Prints a plan and asks for confirmation.") { name, discard, common.WriteMessageOption };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            ReleaseStatus status = await table.RequireNoActiveReleaseAsync(token);
            string[] plan =
            [
                $"table {table.TableName} keeps release {status.NameOf(status.Stable)} and its hotfixes; "
                + "writes will reach all sites at once",
                $"delete {table.DraftTableName}{(run.Get(discard) ? " with any unreleased changes" : "")}, "
                + "the plan and all earlier releases",
                "watches of the table end, and their clients must read it again",
            ];
            RemoveReleasesRequest request = new() { Table = table.TableName, DiscardDraft = run.Get(discard) };
            if (!await confirmation.ConfirmAsync(run, plan, table.TableName, token))
            {
                await run.CheckAsync(client => client.Releases.RemoveAsync(request, token));
                return;
            }

            using RegattaClient client = LongRunningCall.CreateClient(run, LongRunningCall.TableFetchTimeout);
            await client.Releases.RemoveAsync(request, token);
            await run.PrintFieldsAsync(("unstaged", table.TableName));
        });
    }
}
