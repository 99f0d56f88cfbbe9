using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site set</c>, <c>unset</c>, <c>tables</c> and <c>forget</c>: which sites get which tables.</summary>
internal static class PlacementCommands
{
    public static Command Set(CommonOptions common)
    {
        Positional<string> sites = new("SITES", "A site's name, a prefix followed by *, or '*'. The most specific match applies.");
        ValueOption<string> tables = new("--tables", "TABLE,...", "Comma-separated list of table names, or prefixes followed by *.")
        {
            Required = true,
        };
        Command command = new("set", "Limit sites to some tables. They erase their copies of all other tables.") { sites, tables };
        return Confirmed(common, command, sites, (run, isDryRun, token) => run.Client.Access.SetPlacementAsync(
            new() { Placement = new() { Sites = run.Get(sites), Tables = { CommaList.Split(run.Get(tables)) } }, DryRun = isDryRun },
            token));
    }

    public static Command Unset(CommonOptions common)
    {
        Positional<string> sites = new("SITES", "The name or pattern, as shown by `regatta site tables`.");
        Command command = new("unset", "Undo `regatta site set`, or let a forgotten site return.") { sites };
        return Confirmed(common, command, sites, (run, isDryRun, token) =>
            run.Client.Access.UnsetPlacementAsync(new() { Sites = run.Get(sites), DryRun = isDryRun }, token));
    }

    public static Command Tables(CommonOptions common) =>
        common.Runs(new Command("tables", "List which sites are limited to which tables."), async (run, token) =>
        {
            ListPlacementsResponse reply = await run.Client.Access.ListPlacementsAsync(token);
            await run.PrintRowsAsync(["sites", "tables"], reply.Placements.Select(
                static one => (object[])[one.Sites, one.Tables.Count > 0 ? string.Join(',', one.Tables) : "(forgotten)"]));
        });

    public static Command Forget(CommonOptions common)
    {
        Positional<string> name = new("SITE", "The site's name, or its ID if it has none.");
        Flag force = new("--force", "Forget the site even if it is unknown or still running, for example because it was stolen.");
        Command command = new("forget", "Remove a site that is gone for good, and revoke its rights.") { name, force };
        return Confirmed(common, command, name, (run, isDryRun, token) =>
            run.Client.Access.ForgetSiteAsync(new() { Name = run.Get(name), Force = run.Get(force), DryRun = isDryRun }, token));
    }

    /// <param name="change">Called for a dry run first.</param>
    private static Command Confirmed(
        CommonOptions common, Command command, Positional<string> sites, Func<Invocation, bool, CancellationToken, Task<SiteChange>> change)
    {
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            if (await confirmation.ConfirmAsync(run, (await change(run, true, token)).Plan, run.Get(sites), token))
                await run.PrintFieldsAsync(("revision", (await change(run, false, token)).Revision));
        });
    }
}
