using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site promote</c>: makes a follower site the leader site.</summary>
internal static class SitePromoteCommand
{
    private static readonly string[] Columns = ["table", "revision", "former_leader_revision"];

    public static Command Create(CommonOptions common)
    {
        Flag force = new("--force",
            "The leader site is lost: do not ask it. Writes that only it has are given up; if it returns, "
                + "it keeps them for `regatta site surplus`.");
        ValueOption<ulong> bump = BumpRevision.Create();
        Command command = new(
            "promote",
            "Make this follower site the leader site, and the former one a follower site. No write is lost, and writes wait for less than "
                + "two seconds. Prints for each table the last revision of the former leader site that this site has, "
                + "and the last one that the former leader site is known to have had. Can be repeated.")
        {
            force, bump,
        };
        return common.Runs(command, async (run, token) =>
        {
            PromoteResponse reply =
                await run.Client.Site.PromoteAsync(new() { Force = run.Get(force), BumpRevision = run.Get(bump) }, token);
            await run.PrintRowsAsync(
                Columns, reply.Tables.Select(static object?[] (table) => [table.Name, table.Revision, table.FormerLeaderRevision]));
            foreach (PromotedTable table in reply.Tables.Where(static table => table.Revision < table.FormerLeaderRevision))
                run.Warn(
                    $"table {table.Name}: "
                        + $"revisions {table.Revision + 1} to {table.FormerLeaderRevision} of the former leader site are missing here");
        });
    }
}
