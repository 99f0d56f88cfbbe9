using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta lease</c>: grants, renews, shows and revokes leases.</summary>
internal static class LeaseCommands
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> ttl = new("DURATION", "Time to live (TTL), such as 30s or 5m. The minimum is 2s.");
        Command grant = new("grant", "Create a lease and print its ID.") { ttl };
        common.Runs(grant, (run, token) =>
            PrintAsync(run, run.Client.Leases.GrantAsync(run.Table, LeaseId.Seconds(run.Get(ttl), "DURATION"), token)));

        Positional<string> id = new("LEASE", "ID of the lease.");
        Command renew = new("renew", "Reset a lease to its full TTL.") { id };
        common.Runs(renew, (run, token) => PrintAsync(run, run.Client.Leases.RenewAsync(run.Table, LeaseId.Parse(run.Get(id)), token)));

        Command revoke = new("revoke", "Revoke a lease and delete its keys.") { id };
        common.Runs(revoke, async (run, token) =>
        {
            RevokeLeaseResponse reply = await run.Client.Leases.RevokeAsync(run.Table, LeaseId.Parse(run.Get(id)), token);
            await run.PrintFieldsAsync(("revision", reply.Header.Revision));
        });

        Positional<string?> only = new("LEASE", "ID of the lease to show.") { Arity = ArgumentArity.ZeroOrOne };
        Command list = new("list", "List the IDs of all leases, or the remaining TTL and the keys of one lease.") { only };
        common.Runs(list, async (run, token) =>
        {
            if (run.Get(only) is { } lease)
            {
                await PrintAsync(run, run.Client.Leases.GetAsync(run.Table, LeaseId.Parse(lease), token));
                return;
            }

            IReadOnlyList<long> ids = await run.Client.Leases.ListAsync(run.Table, token);
            await run.PrintRowsAsync(["lease"], ids.Select(static id => (object[])[LeaseId.Text(id)]), OutputFormat.Simple);
        });

        return common.Connected(new Command("lease", "Manage leases. If a lease is not renewed, it expires and its keys are deleted.")
        {
            grant, renew, revoke, list, common.Table,
        });
    }

    private static async Task PrintAsync(Invocation run, Task<LeaseInfo> call)
    {
        LeaseInfo lease = await call;
        string[] keys = [.. lease.Keys.Select(static key => EscapedText.Of(key.Span))];
        await run.PrintFieldsAsync(
            ("lease", LeaseId.Text(lease.Id)), ("ttl_seconds", lease.TtlSeconds), ("left_seconds", lease.LeftSeconds), ("keys", keys));
    }
}
