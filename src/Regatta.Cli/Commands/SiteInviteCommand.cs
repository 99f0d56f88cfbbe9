using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site invite</c>: prints a join token for each node of a new site, or admits restored sites.</summary>
internal static class SiteInviteCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> site = new("NAME", "Name of the new site. Access rules refer to it as group:NAME.");
        ValueOption<string> nodes = new("--nodes", "HOST,...",
            "Hosts at which clients, nodes and other sites reach the site's nodes. Each gets a token, in this order. Use HOST+NAME to add "
                + "another name to a node's certificate.",
            defaultValue: "localhost");
        ValueOption<string> tables = new(
            "--tables", "TABLE,...", "The tables that the site may have, as for `regatta limit set site-tables`.", defaultValue: "");
        ValueOption<string> upstream = new("--upstream", "URL,...",
            "Replication addresses that the site follows, as for replication.leader-address. Defaults to the leader site's nodes.",
            defaultValue: "");
        Flag forward = new("--forward", "Also grant the right to forward writes and global reads on behalf of any client.");
        Flag add = new("--add", "Invite more nodes to a site that was invited before, or replace a node that has lost its disk.");
        ValueOption<string> ttl = new("--ttl", "DURATION", "How long the tokens can be used, up to 24h.", defaultValue: "1h");
        Flag admit = new("--admit",
            "After a restore from a backup, let a joined site return with its old keys, instead of creating tokens. NAME may end with *. "
                + "Prints a plan and asks for confirmation.");
        Command command = new("invite",
            "Print a join token for each node of a new site. Run this at the leader site, then start each node with `regatta follower "
                + "--join TOKEN`. A token works only once. To revoke it, use `regatta site forget`.")
        {
            site, nodes, tables, upstream, forward, add, ttl, admit,
        };
        ConfirmationPrompt confirmation = new(command);
        Option[] tokenOptions = [nodes, tables, upstream, forward, add, ttl];
        return common.SetAction(command, async (run, token) =>
        {
            if (run.Get(admit))
            {
                if (tokenOptions.FirstOrDefault(run.IsSpecified) is { } option)
                    throw CommandException.UsageError(
                        $"{option.Name} cannot be used with --admit", "a site returns as it is in the backup");
                await confirmation.ConfirmAndApplyAsync(
                    run, run.Get(site),
                    isDryRun => run.Client.Access.AdmitSitesAsync(new() { Sites = run.Get(site), DryRun = isDryRun }, token), token);
                return;
            }

            if (confirmation.IsDryRun(run))
                throw CommandException.UsageError("--dry-run works only with --admit", "omit it to create join tokens");
            string[] hosts = [.. CommaList.Split(run.Get(nodes))];
            InviteRequest request = new()
            {
                Site = run.Get(site),
                Nodes =
                {
                    hosts.Select(static node => new InvitedNode { Hosts = { CertsCommand.WithLoopbackHosts(node.Split('+')).Distinct() } }),
                },
                Tables = { CommaList.Split(run.Get(tables)) },
                Upstream = { CommaList.Split(run.Get(upstream)) },
                Forward = run.Get(forward),
                Add = run.Get(add),
                TtlMs = (ulong)DurationArgument.Parse(run.Get(ttl), ttl.Name, max: TimeSpan.FromDays(1)).TotalMilliseconds,
            };
            InviteResponse reply = await run.Client.Access.InviteAsync(request, token);
            // The simple format prints only the tokens, in the form that --join-file reads.
            await (run.GetFormat() == OutputFormat.Simple
                ? run.Context.PrintLineAsync(string.Join('\n', reply.Tokens))
                : run.PrintRowsAsync(["node", "token"], hosts.Zip(reply.Tokens, static (node, text) => (object?[])[node, text])));
        });
    }
}
