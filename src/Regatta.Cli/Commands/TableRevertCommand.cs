using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta table revert</c>: restores a table's earlier content by writing it as one new revision.</summary>
internal static class TableRevertCommand
{
    public static Command Create(CommonOptions common)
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
        Flag escaped = BytesArgument.MakeEscapedOption();
        Command command = new(
            "revert",
            "Restore an earlier state of one key or a whole table. This is one new revision, so you can revert it too. For a whole table, "
                + "prints a plan and asks for confirmation; --dry-run lists the keys. Keys written while the command runs keep their new "
                + "values, and keys that have or had a lease are skipped.")
        {
            name, key, to, like, escaped, common.Message, common.Session,
        };
        Confirmation confirmation = new(command);
        return common.Runs(command, (run, token) =>
        {
            PastState state = (run.Get(key), run.Get(to), run.Get(like)) switch
            {
                ("", _, _) => throw CommandException.Usage("KEY is empty", "name a key, or omit KEY to revert the whole table"),
                (not null, _, var other) when other is not null || confirmation.IsDryRun(run) => throw CommandException.Usage(
                    "--like and --dry-run cannot be used when reverting a single key",
                    "to see the key's earlier values before you revert it, run `regatta kv history KEY`"),
                (_, { } past, null) => PastArgument.Parse(past, run.Context.Clock),
                (null, null, { } other) => new() { OtherTable = other },
                (not null, null, null) => new(),
                _ => throw CommandException.Usage(
                    "specify either --to or --like (not both) to choose the state to revert to",
                    "for example, to undo an apply that created revision 8, use --to 7"),
            };
            state.Table = ByteString.CopyFromUtf8(run.Get(name));
            if (run.Get(key) is not { } only)
                return RevertTableAsync(run, state, confirmation, token);
            state.Key = BytesArgument.Parse(only, "KEY", run.Get(escaped));
            return KeyRevert.RunAsync(run, state, token);
        });
    }

    private static async Task RevertTableAsync(Invocation run, PastState state, Confirmation confirmation, CancellationToken token)
    {
        string table = state.Table.ToStringUtf8();
        await CheckSiteAsync(run, confirmation.IsDryRun(run), token);
        List<CompareResponse> pages = await LongCall.RunAsync(
            run, $"comparing table {table}", client => client.History.CompareAsync(state, token).ToListAsync(token).AsTask());
        Difference[] differences = [.. pages.SelectMany(static page => page.Differences)];
        string[] plan = Plan(table, state.OtherTable, pages[0], differences);
        if (confirmation.IsDryRun(run))
        {
            Confirmation.Show(run, plan);
            await ShowAsync(run, differences);
            return;
        }

        await confirmation.ConfirmAsync(run, [.. plan, "--dry-run lists the keys"], table, token);
        // Use the revision that the plan showed, because the same timestamp could resolve to another revision by now.
        if (state.StateCase == PastState.StateOneofCase.TimeMs)
            state.Revision = pages[0].Revision;
        state.PlannedAt = pages[0].Header.Revision;
        RevertResponse reply = await (state.StateCase == PastState.StateOneofCase.OtherTable
            ? LongCall.RunAsync(run, $"reverting table {table}", client => client.History.RevertAsync(state, token))
            : run.Client.History.RevertAsync(state, token));
        await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("skipped", reply.Skipped),
            ("as_of_revision", reply.Revision > 0 || state.StateCase != PastState.StateOneofCase.OtherTable ? reply.Revision : null));
        if (reply.Header.Revision > state.PlannedAt + (reply.Changed > 0 ? 1UL : 0))
        {
            await run.Context.Error.WriteLineAsync("warning: others wrote to the table after the plan was made, and their changes "
                + "were kept; run the command with --dry-run to see what still differs");
        }
    }

    /// <summary>Fails early at a follower site, which can plan a revert but cannot execute it. In a dry run, only warns.</summary>
    private static async Task CheckSiteAsync(Invocation run, bool isDryRun, CancellationToken token)
    {
        SitesResponse known = await run.Client.Site.SitesAsync(token);
        if (known.Sites[0].Leads)
            return;
        string leader = known.Sites.FirstOrDefault(static site => site.Leads) is { } found ? $" ({found.Name})" : "";
        string message = $"{known.Sites[0].Name} is a follower site, and a table can be reverted only at the leader site{leader}";
        string hint = "run the command with" + (run.Hints.ToLeaderSite(known) ?? " the --context or --endpoints of the leader site");
        if (!isDryRun)
            throw new CommandException(ExitCode.Failed, message, hint);
        run.Warn(message, hint);
    }

    private static string[] Plan(string table, string like, CompareResponse first, Difference[] differences)
    {
        int deleted = differences.Count(static one => one.Then is null);
        int created = differences.Count(static one => one.Now is null);
        return
        [
            $"give table {table}, which is at revision {first.Header.Revision}, the content of "
                + (like.Length == 0 ? $"revision {first.Revision}" : $"table {like}"),
            $"delete {KeyCount.Of(deleted)}, overwrite {differences.Length - deleted - created}, bring back {created}",
            $"skip {KeyCount.Of((long)first.Skipped)} with a current or former lease",
        ];
    }

    private static Task ShowAsync(Invocation run, Difference[] differences)
    {
        OutputFormat format = run.Format(OutputFormat.Table);
        return run.PrintRowsAsync(["key", "now", "then"], differences.Select(one => (object?[])
        [
            (one.Now ?? one.Then).Key, Records.ValueCell(one.Now?.Value, format), Records.ValueCell(one.Then?.Value, format),
        ]));
    }
}
