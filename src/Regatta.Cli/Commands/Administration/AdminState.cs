using Regatta.Client;
using Regatta.Protocol.V1Ext;
using Regatta.Server;

namespace Regatta.Cli.Commands.Administration;

/// <summary>The tables, rules and quotas of a site or of a file. A part is null if the file does not manage it.</summary>
internal sealed record AdminState(
    IReadOnlyList<string>? Tables, IReadOnlyList<AccessRule>? Rules, IReadOnlyList<SizeQuota>? Sizes, IReadOnlyList<WriteRate>? Rates)
{
    /// <summary>Needs the leader site, because a follower site can lack tables.</summary>
    public static async Task<AdminState> ReadAsync(CommandInvocation run, CancellationToken token)
    {
        await run.RequireLeaderSiteAsync("--admin works", token);
        RegattaClient client = run.Client;
        ListAccessResponse access = await client.Access.ListAsync(token);
        IEnumerable<string> tables = (await client.Tables.ListAsync(token)).Tables.Select(static table => table.Name);
        QuotaList quotas = await client.Quotas.ListAsync(token);
        return new AdminState(
            [.. tables.Where(static name => !StagedTableNames.IsDraftOrRing(name))],
            [.. access.Rules.OrderBy(static rule => rule.Who, StringComparer.Ordinal)
                .ThenBy(static rule => rule.Tables, StringComparer.Ordinal)
                .ThenBy(static rule => Convert.ToHexString(rule.Prefix.Span), StringComparer.Ordinal)],
            [.. quotas.Sizes.Where(static quota => quota.Pattern.Length == 0)
                .Select(static quota => new SizeQuota { Table = quota.Table, MaxBytes = quota.MaxBytes })],
            quotas.Rates);
    }
}
