using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta table revert</c>: restores a table's earlier content by writing it as one new revision.</summary>
internal static class TableRevertCommand
{
    private const string Action = "a table can be reverted";

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table.");
        ValueOption<string?> to = new("--to", "REVISION|TIME",
            "Revision or time to revert to, such as 2026-12-24T18:00:00Z, or 90m for 90 minutes ago.");
        ValueOption<string?> like = new(
            "--like", "TABLE", "Instead of --to, match the current contents of another table, such as one restored from a backup.");
        Positional<string?> key = new("KEY", "Revert only this key, without confirmation. Without --to, its last change is undone.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        ValueOption<string?> prefix = new(
            "--prefix", "PREFIX", "Revert only the keys with this prefix, and leave all others alone. Needs rights only to those keys.");
        Flag escaped = BytesArgument.CreateEscapedOption();
        Command command = new(
            "revert",
            "Restore an earlier state of one key, a prefix or a whole table. This is one new revision, so you can revert it too. For more "
                + "than one key, prints a plan and asks for confirmation; --dry-run lists the keys. Keys written while the command runs "
                + "keep their new values, and keys that have or had a lease are skipped.")
        {
            name, key, to, like, prefix, escaped, common.WriteMessageOption, common.SessionFileOption, common.ShowValuesFlag,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, (run, token) =>
        {
            PastState state = (run.Get(key), run.Get(to), run.Get(like)) switch
            {
                (not null, _, _) when run.Get(prefix) is not null =>
                    throw CommandException.UsageError("specify either KEY or --prefix, not both"),
                (not null, _, var other) when other is not null || confirmation.IsDryRun(run) => throw CommandException.UsageError(
                    "--like and --dry-run cannot be used when reverting a single key",
                    "to see the key's earlier values before you revert it, run `regatta kv history KEY`"),
                (_, { } past, null) => RevisionOrTimeArgument.Parse(past, run.Context.Clock),
                (null, null, { } other) => new() { OtherTable = other },
                (not null, null, null) => new(),
                _ => throw CommandException.UsageError(
                    "specify either --to or --like (not both) to choose the state to revert to",
                    "for example, to undo an apply that created revision 8, use --to 7"),
            };
            state.Table = ByteString.CopyFromUtf8(run.Get(name));
            if (run.Get(key) is not { } keyText)
            {
                ByteString keyPrefix = BytesArgument.Parse(run.Get(prefix) ?? "", prefix.Name, run.Get(escaped));
                return RevertTableAsync(run, state, keyPrefix, confirmation, token);
            }

            state.Key = BytesArgument.Parse(keyText, "KEY", run.Get(escaped));
            return KeyRevert.RunAsync(run, state, token);
        });
    }

    private static async Task RevertTableAsync(
        CommandInvocation run, PastState state, ByteString prefix, ConfirmationPrompt confirmation, CancellationToken token)
    {
        string table = state.Table.ToStringUtf8();
        if (!confirmation.IsDryRun(run))
            await run.RequireLeaderSiteAsync(Action, token);
        List<CompareResponse> pages = await LongRunningCall.RunAsync(
            run, $"comparing table {table}", client => client.History.CompareAsync(Request(), token).ToListAsync(token).AsTask());
        Difference[] differences = [.. pages.SelectMany(static page => page.Differences)];
        string[] plan = DescribePlan(new KeyFolder(state.Table, prefix), state.OtherTable, pages[0], differences);
        if (confirmation.IsDryRun(run))
        {
            ConfirmationPrompt.PrintPlan(run, plan);
            await PrintDifferencesAsync(run, differences);
            await run.RequireLeaderSiteAsync(Action, token);
            await run.CheckAsync(
                run.HasExplicitTimeout ? run.ConnectionOptions : LongRunningCall.WithoutTimeout(run.ConnectionOptions),
                client => ProgressDisplay.RunAsync(
                    run.Context, static () => "checking the revert", () => client.History.RevertAsync(Request(), token)));
            return;
        }

        await confirmation.ConfirmAsync(run, [.. plan, "--dry-run lists the keys"], table, token);
        // Use the revision that the plan showed, because the same timestamp could resolve to another revision by now.
        if (state.StateCase == PastState.StateOneofCase.TimeMs)
            state.Revision = pages[0].Revision;
        state.PlannedAt = pages[0].Header.Revision;
        RevertResponse reply = await (state.StateCase == PastState.StateOneofCase.OtherTable
            ? LongRunningCall.RunAsync(run, $"reverting table {table}", client => client.History.RevertAsync(Request(), token))
            : run.Client.History.RevertAsync(Request(), token));
        await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("skipped", reply.Skipped),
            ("as_of_revision", reply.Revision > 0 || state.StateCase != PastState.StateOneofCase.OtherTable ? reply.Revision : null));
        bool haveOthersWritten = reply.Header.Revision > state.PlannedAt + (reply.Changed > 0 ? 1UL : 0);
        if (haveOthersWritten && (prefix.IsEmpty || await StillDiffersAsync()))
        {
            run.Context.StandardError.WriteLine("warning: others wrote to the table after the plan was made, and their changes "
                + "were kept; run the command with --dry-run to see what still differs");
        }

        // Other tenants write all the time. If the comparison fails, the revert has still been made.
        async Task<bool> StillDiffersAsync()
        {
            try
            {
                return await run.Client.History.CompareAsync(Request(), token).AnyAsync(static page => page.Differences.Count > 0, token);
            }
            catch (RegattaException)
            {
                return true;
            }
        }

        PastState Request() => prefix.IsEmpty ? state : LimitTo(prefix, state);
    }

    private static PastState LimitTo(ByteString prefix, PastState state) => new(state)
    {
        OfPrefix = state.StateCase switch
        {
            PastState.StateOneofCase.Revision => new PastPrefix { Prefix = prefix, Revision = state.Revision },
            PastState.StateOneofCase.TimeMs => new PastPrefix { Prefix = prefix, TimeMs = state.TimeMs },
            _ => new PastPrefix { Prefix = prefix, OtherTable = state.OtherTable },
        },
    };

    private static string[] DescribePlan(KeyFolder keys, string sourceTable, CompareResponse firstPage, Difference[] differences)
    {
        int deleted = differences.Count(static difference => difference.Then is null);
        int created = differences.Count(static difference => difference.Now is null);
        return
        [
            $"give {keys}, which is at revision {firstPage.Header.Revision}, the content of "
                + (sourceTable.Length == 0 ? $"revision {firstPage.Revision}" : $"table {sourceTable}"),
            $"delete {AffectedKeyCount.Format(deleted)}, overwrite {differences.Length - deleted - created}, bring back {created}",
            $"skip {AffectedKeyCount.Format((long)firstPage.Skipped)} with a current or former lease",
        ];
    }

    private static string NameChange(Difference difference) => difference switch
    {
        { Now: null } => "create",
        { Then: null } => "delete",
        _ => "update",
    };

    private static Task PrintDifferencesAsync(CommandInvocation run, Difference[] differences)
    {
        if (!run.PlanShowsValues(run.Context.OutputIsTerminal))
        {
            return run.PrintRowsAsync(
                KeyDiffReport.OutputColumns,
                differences.Select(static object?[] (difference) => [NameChange(difference), (difference.Now ?? difference.Then).Key]));
        }

        OutputFormat format = run.GetFormat(OutputFormat.Table);
        return run.PrintRowsAsync(["key", "now", "then"], differences.Select(difference => (object?[])
        [
            (difference.Now ?? difference.Then).Key, ResultPrinter.TruncateValue(difference.Now?.Value, format),
            ResultPrinter.TruncateValue(difference.Then?.Value, format),
        ]));
    }
}
