using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class LimitCommands
{
    private const string TableSizeKind = QuotaText.TableSizeKind;
    private const string WriteRateKind = QuotaText.WriteRateKind;
    private const string SiteTablesKind = "site-tables";
    private const string UnlimitedKeyword = QuotaText.UnlimitedKeyword;

    private static readonly string[] LimitKinds = [TableSizeKind, WriteRateKind, SiteTablesKind];

    public static Command Create(CommonCliOptions common) => common.WithClientOptions(
        new Command("limit", "Limit the size of a table, the write rate of a client, or the tables of a site.")
        {
            BuildSet(common), BuildList(common),
        });

    private static Command BuildSet(CommonCliOptions common)
    {
        Positional<string> kind = new("LIMIT", "table-size, write-rate or site-tables.");
        kind.AcceptOnlyFromAmong(LimitKinds);
        Positional<string> subject = new("SUBJECT",
            "A table for table-size, an identity for write-rate, or a site for site-tables. A prefix followed by *, or '*', gives each "
                + "match a limit of its own. The most specific match applies.");
        Positional<string> value = new("VALUE",
            "table-size: the size of all keys and values, such as 500MiB.\nwrite-rate: writes, bytes or both, such as 100/s,1MiB/s.\n"
                + "site-tables: table names, or prefixes followed by *, separated by commas.\n"
                + "`unlimited` removes any limit, and lets a forgotten site return.");
        Command command = new("set",
            "Set, replace or remove a limit. Writes that exceed a size or a rate are refused; deletes always work. Sites erase their "
                + "copies of tables that they may not have, so site-tables asks for confirmation.") { kind, subject, value };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            (string limit, string name, string text) = (run.Get(kind), run.Get(subject), run.Get(value));
            if (limit == SiteTablesKind)
            {
                await confirmation.ConfirmAndApplyAsync(run, name, isDryRun => SetPlacementAsync(run, name, text, isDryRun, token), token);
                return;
            }

            SizeQuota? size = limit == TableSizeKind ? QuotaText.ParseSizeQuota(name, text) : null;
            WriteRate? rate = limit == WriteRateKind ? QuotaText.ParseRate(name, text) : null;
            string[] warnings = await QuotaText.DescribeExceededAsync(run, size is null ? [] : [size], token);
            if (confirmation.IsDryRun(run))
            {
                await confirmation.ConfirmAsync(run, [$"set {limit} of {name} to {text}", .. warnings], name, token);
                await run.CheckAsync(SetAsync);
                return;
            }

            await SetAsync(run.Client);
            foreach (string warning in warnings)
                run.Warn(warning);
            if (text == UnlimitedKeyword)
                await WarnOfPatternAsync(run, limit, name, token);
            await run.PrintFieldsAsync(("limit", limit), ("subject", name), ("value", text));

            Task SetAsync(RegattaClient client) =>
                size is null ? client.Quotas.SetRateAsync(rate!, token) : client.Quotas.SetSizeAsync(size, token);
        });
    }

    private static async Task WarnOfPatternAsync(CommandInvocation run, string limit, string subject, CancellationToken token)
    {
        QuotaList quotas = await run.Client.Quotas.ListAsync(token);
        IEnumerable<string> limited = limit == TableSizeKind
            ? quotas.Sizes.Select(static quota => quota.Table)
            : quotas.Rates.Select(static rate => rate.Who);
        if (QuotaText.DescribeFallback(subject, limited) is { } fallback)
            run.Warn(fallback, QuotaText.FallbackHint);
    }

    private static Task<SiteChange> SetPlacementAsync(
        CommandInvocation run, string sites, string tables, bool isDryRun, CancellationToken token)
    {
        if (tables == UnlimitedKeyword)
            return run.Client.Access.UnsetPlacementAsync(new() { Sites = sites, DryRun = isDryRun }, token);
        return run.Client.Access.SetPlacementAsync(
            new() { Placement = new() { Sites = sites, Tables = { CommaList.Split(tables) } }, DryRun = isDryRun }, token);
    }

    private static Command BuildList(CommonCliOptions common)
    {
        Positional<string?> kind = new("LIMIT", "List only table-size, write-rate or site-tables.") { Arity = ArgumentArity.ZeroOrOne };
        kind.AcceptOnlyFromAmong(LimitKinds);
        Command command = new("list",
            "List limits. Sizes are in bytes. A table that has its limit from a pattern has a row too. The leader site also shows how much "
                + "each table uses.") { kind };
        return common.SetAction(command, async (run, token) =>
        {
            List<object?[]> rows = [];
            foreach (string limit in run.Get(kind) is { } selectedKind ? [selectedKind] : LimitKinds)
            {
                try
                {
                    rows.AddRange(await GetRowsAsync(run.Client, limit, token));
                }
                catch (RegattaException e)
                    when (e.Status == StatusCode.PermissionDenied && limit == SiteTablesKind && run.Get(kind) is null)
                {
                    run.Warn($"the limit {SiteTablesKind} is not listed: {e.Message}");
                }
            }
            await run.PrintRowsAsync(["limit", "subject", "value", "used", "from"], rows);
        });
    }

    /// <summary>Lists the limits of one kind, with values in the format that <c>limit set</c> accepts.</summary>
    private static async Task<IEnumerable<object?[]>> GetRowsAsync(
        RegattaClient client, string limit, CancellationToken token) => limit switch
        {
            TableSizeKind => (await client.Quotas.ListAsync(token)).Sizes.Select(object?[] (quota) =>
            [
                limit, quota.Table, $"{quota.MaxBytes}", quota.HasUsedBytes ? quota.UsedBytes : null,
                quota.Pattern.Length > 0 ? quota.Pattern : null,
            ]),
            WriteRateKind => (await client.Quotas.ListAsync(token)).Rates.Select(
                object?[] (rate) => [limit, rate.Who, QuotaText.FormatRate(rate), null, null]),
            _ => (await client.Access.ListPlacementsAsync(token)).Placements.Select(
                object?[] (placement) =>
                    [limit, placement.Sites, placement.Tables.Count > 0 ? string.Join(',', placement.Tables) : "(forgotten)", null, null]),
        };
}
