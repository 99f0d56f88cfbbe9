using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site</c>: shows replication between sites, and changes the leader site.</summary>
internal static class SiteCommands
{
    private static readonly string[] Columns =
        ["table", "state", "staleness_ms", "revision", "leader_revision", "behind_bytes", "node"];

    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("site", "Show all sites and their replication, and change the leader site.")
        {
            SiteListCommand.Create(common),
            MakeStatus(common),
            SitePromoteCommand.Create(common),
            SiteRecoverCommand.Create(common),
            SiteSurplusCommand.Create(common),
        });

    private static Command MakeStatus(CommonOptions common)
    {
        Flag watch = new("--watch", "Repeat every second, until Ctrl-C.", "-w");
        Command command = new(
            "status",
            "Show the replication of each table of a follower site, and of its catalogue: state, maximum staleness, "
                + "revision here and at the leader site, approximate lag in bytes, and the node that pulls the changes. "
                + "Exit code 1 if replication of a table is interrupted.")
        {
            watch,
        };
        return common.Runs(command, async (run, token) =>
        {
            if (!run.Get(watch))
                return await ShowAsync(run, token);
            await run.RepeatAsync(() => ShowAsync(run, token), token);
            return ExitCode.Ok;
        });
    }

    private static async Task<int> ShowAsync(Invocation run, CancellationToken token)
    {
        FollowingResponse reply = await run.Client.Site.FollowingAsync(token);
        if (!reply.IsFollower)
            throw new CommandException(ExitCode.Failed, "the node belongs to a leader site, which does not replicate from others",
                "use --endpoints with a node of a follower site");
        await run.PrintRowsAsync(Columns, reply.Tables.Select(Row));
        foreach (FollowedTable table in reply.Tables.Where(static table => table.Following.Reason.Length > 0))
            run.Warn($"{table.Name}: {table.Following.Reason}");
        return reply.Tables.All(Follows) ? ExitCode.Ok : ExitCode.Failed;
    }

    private static bool Follows(FollowedTable table) =>
        table.Following is { Reason: "", State: Following.Types.State.Following or Following.Types.State.CatchingUp };

    private static object?[] Row(FollowedTable table) =>
    [
        table.Name, Word(table.Following.State), table.Following.HasStalenessMs ? table.Following.StalenessMs : null,
        table.Revision, table.Following.LeaderRevision, table.Following.BehindBytes, table.Following.NodeId,
    ];

    private static string Word(Following.Types.State state) => state switch
    {
        Following.Types.State.Elsewhere => "no puller",
        Following.Types.State.Following => "following",
        Following.Types.State.CatchingUp => "catching up",
        Following.Types.State.Snapshot => "snapshot",
        Following.Types.State.LeaderBehind => "leader behind",
        Following.Types.State.Fenced => "fenced",
        Following.Types.State.LeaderUnreachable => "leader unreachable",
        _ => "refused",
    };
}
