using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class LeaseCommands
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> ttl = new("DURATION", "Time to live (TTL), such as 30s or 5m. The minimum is 2s.");
        Command grant = new("grant", "Create a lease and print its ID.") { ttl };
        common.SetAction(grant, (run, token) =>
            PrintAsync(run, run.Client.Leases.GrantAsync(run.Table, LeaseArguments.ParseTtlSeconds(run.Get(ttl), "DURATION"), token)));

        Positional<string> id = new("LEASE", "ID of the lease.");
        Command renew = new("renew", "Reset a lease to its full TTL.") { id };
        common.SetAction(
            renew, (run, token) => PrintAsync(run, run.Client.Leases.RenewAsync(run.Table, LeaseArguments.ParseId(run.Get(id)), token)));

        Command revoke = new("revoke", "Revoke a lease and delete its keys.") { id };
        common.SetAction(revoke, async (run, token) =>
        {
            RevokeLeaseResponse reply = await run.Client.Leases.RevokeAsync(run.Table, LeaseArguments.ParseId(run.Get(id)), token);
            await run.PrintFieldsAsync(("revision", reply.Header.Revision));
        });

        Positional<string?> optionalId = new("LEASE", "ID of the lease to show.") { Arity = ArgumentArity.ZeroOrOne };
        Command list = new("list", "List the IDs of all leases, or the remaining TTL and the keys of one lease.") { optionalId };
        common.SetAction(list, async (run, token) =>
        {
            if (run.Get(optionalId) is { } lease)
            {
                await PrintAsync(run, run.Client.Leases.GetAsync(run.Table, LeaseArguments.ParseId(lease), token));
                return;
            }

            IReadOnlyList<long> ids = await run.Client.Leases.ListAsync(run.Table, token);
            await run.PrintRowsAsync(["lease"], ids.Select(static id => (object[])[LeaseArguments.FormatId(id)]), OutputFormat.Simple);
        });

        return common.WithClientOptions(
            new Command("lease", "Manage leases. If a lease is not renewed, it expires and its keys are deleted.")
            {
                grant, renew, revoke, list, common.Table,
            });
    }

    private static async Task PrintAsync(CommandInvocation run, Task<LeaseInfo> call)
    {
        LeaseInfo lease = await call;
        string[] keys = [.. lease.Keys.Select(static key => ByteEscaping.Escape(key.Span))];
        await run.PrintFieldsAsync(
            ("lease", LeaseArguments.FormatId(lease.Id)), ("ttl_seconds", lease.TtlSeconds), ("left_seconds", lease.LeftSeconds),
            ("keys", keys));
    }
}
