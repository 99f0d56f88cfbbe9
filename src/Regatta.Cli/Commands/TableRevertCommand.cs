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
        Positional<string> name = new("NAME", "Name of the table.");
        ValueOption<string?> to = new("--to", "REVISION|TIME",
            "Revision or time to revert to, such as 2026-12-24T18:00:00Z, or 90m for 90 minutes ago.");
        ValueOption<string?> like = new(
            "--like", "TABLE", "Instead of --to, match the current contents of another table, such as one restored from a backup.");
        Command command = new(
            "revert",
            "Revert a table to an earlier state in a single new revision. Follower sites and watches see an ordinary change. Keys written "
                + "while the command runs keep their new values, and keys that have or had a lease are skipped. Prints a plan and asks for "
                + "confirmation. With --dry-run, also lists the keys that would change.")
        {
            name, to, like, common.Message,
        };
        Confirmation confirmation = new(command);
        command.Validators.Add(result =>
        {
            if (result.GetResult(to) is null == result.GetResult(like) is null)
                result.AddError("specify either --to or --like; to undo an apply that printed revision 8, use --to 7");
        });
        return common.Runs(command, async (run, token) =>
        {
            PastState state = run.Get(to) is { } past ? PastArgument.Parse(past, run.Context.Clock) : new() { OtherTable = run.Get(like) };
            state.Table = ByteString.CopyFromUtf8(run.Get(name));
            await CheckSiteAsync(run, confirmation.IsDryRun(run), token);
            List<CompareResponse> pages = await run.Client.History.CompareAsync(state, token).ToListAsync(token);
            Difference[] differences = [.. pages.SelectMany(static page => page.Differences)];
            string[] plan = Plan(run.Get(name), run.Get(like), pages[0], differences);
            if (confirmation.IsDryRun(run))
            {
                Confirmation.Show(run, plan);
                await ShowAsync(run, differences);
                return;
            }

            await confirmation.ConfirmAsync(run, [.. plan, "--dry-run lists the keys"], run.Get(name), token);
            // A time could mean another revision by now.
            if (state.StateCase == PastState.StateOneofCase.TimeMs)
                state.Revision = pages[0].Revision;
            state.PlannedAt = pages[0].Header.Revision;
            RevertResponse reply = await run.Client.History.RevertAsync(state, token);
            await run.PrintFieldsAsync(("revision", reply.Header.Revision), ("changed", reply.Changed), ("skipped", reply.Skipped),
                ("as_of_revision", reply.Revision > 0 || state.StateCase != PastState.StateOneofCase.OtherTable ? reply.Revision : null));
            if (reply.Header.Revision > state.PlannedAt + (reply.Changed > 0 ? 1UL : 0))
            {
                await run.Context.Error.WriteLineAsync("warning: others wrote to the table after the plan was made, and their changes "
                    + "were kept; run the command with --dry-run to see what still differs");
            }
        });
    }

    /// <summary>A follower site can make the plan, but would refuse to carry it out.</summary>
    private static async Task CheckSiteAsync(Invocation run, bool isDryRun, CancellationToken token)
    {
        SitesResponse known = await run.Client.Site.SitesAsync(token);
        if (known.Sites[0].Leads)
            return;
        string leader = known.Sites.FirstOrDefault(static site => site.Leads) is { } found ? $" ({found.Name})" : "";
        string message = $"{known.Sites[0].Name} is a follower site, and tables are reverted at the leader site{leader}";
        string hint = "run the command with" + (run.Hints.ToLeaderSite(known) ?? " the --context or --endpoints of the leader site");
        if (!isDryRun)
            throw new CommandException(ExitCode.Failed, message, hint);
        run.Warn(message, hint);
    }

    private static string[] Plan(string table, string? like, CompareResponse first, Difference[] differences)
    {
        int deleted = differences.Count(static one => one.Then is null);
        int created = differences.Count(static one => one.Now is null);
        return
        [
            $"give table {table}, which is at revision {first.Header.Revision}, the content of "
                + (like is null ? $"revision {first.Revision}" : $"table {like}"),
            $"delete {KeyCount.Of(deleted)}, overwrite {differences.Length - deleted - created}, bring back {created}",
            $"skip {KeyCount.Of((long)first.Skipped)} with a current or former lease",
        ];
    }

    private static Task ShowAsync(Invocation run, Difference[] differences)
    {
        OutputFormat format = run.Format(OutputFormat.Table);
        return run.PrintRowsAsync(["key", "now", "then"], differences.Select(one => (object?[])
        [
            (one.Now ?? one.Then).Key.ToStringUtf8(), Records.ValueText(one.Now?.Value, format), Records.ValueText(one.Then?.Value, format),
        ]));
    }
}
