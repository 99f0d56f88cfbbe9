using System.CommandLine;
using System.Globalization;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Node.Options;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class LimitCommands
{
    private const string TableSizeKind = "table-size";
    private const string WriteRateKind = "write-rate";
    private const string SiteTablesKind = "site-tables";
    private const string UnlimitedKeyword = "unlimited";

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
            "table-size: a table.\nwrite-rate: an identity, or '*' for each one without a rate of its own.\n"
                + "site-tables: a site, a prefix followed by *, or '*'. The most specific match applies.");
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

            SizeQuota? size = null;
            if (limit == TableSizeKind)
                size = new() { Table = name, MaxBytes = text == UnlimitedKeyword ? 0 : ParseSize(text) };
            WriteRate? rate = limit == WriteRateKind ? ParseRate(name, text) : null;
            if (confirmation.IsDryRun(run))
            {
                await confirmation.ConfirmAsync(run, [$"set {limit} of {name} to {text}"], name, token);
                await run.CheckAsync(SetAsync);
                return;
            }

            await SetAsync(run.Client);
            await run.PrintFieldsAsync(("limit", limit), ("subject", name), ("value", text));

            Task SetAsync(RegattaClient client) =>
                size is null ? client.Quotas.SetRateAsync(rate!, token) : client.Quotas.SetSizeAsync(size, token);
        });
    }

    private static Task<SiteChange> SetPlacementAsync(
        CommandInvocation run, string sites, string tables, bool isDryRun, CancellationToken token)
    {
        if (tables == UnlimitedKeyword)
            return run.Client.Access.UnsetPlacementAsync(new() { Sites = sites, DryRun = isDryRun }, token);
        return run.Client.Access.SetPlacementAsync(
            new() { Placement = new() { Sites = sites, Tables = { CommaList.Split(tables) } }, DryRun = isDryRun }, token);
    }

    // Rejects 0: the API treats it as "no limit", whereas an operator who types 0 wants to stop all writes.
    private static long ParseSize(string text)
    {
        if (ByteSize.TryParse(text, out long size, out _) && size > 0)
            return size;
        throw CommandException.UsageError($"\"{text}\" is not a valid size",
            $"use a whole number above 0 with a unit, such as 500MiB; for no limit, use \"{UnlimitedKeyword}\"");
    }

    private static WriteRate ParseRate(string identity, string text)
    {
        WriteRate rate = new() { Who = identity };
        foreach (string part in text == UnlimitedKeyword ? [] : text.Split(','))
        {
            if (part is [.., 'B' or 'b', '/', 's'] && rate.BytesPerSecond == 0)
                rate.BytesPerSecond = ParseSize(part[..^2]);
            else if (part is [.. var number, '/', 's'] && rate.WritesPerSecond == 0
                && long.TryParse(number, NumberStyles.None, CultureInfo.InvariantCulture, out long writes) && writes > 0)
                rate.WritesPerSecond = writes;
            else
                throw CommandException.UsageError(
                    $"\"{text}\" is not a valid write rate",
                    "specify writes per second (100/s), bytes per second (1MiB/s) or both (100/s,1MiB/s), in whole numbers above 0; "
                    + $"for no limit, use \"{UnlimitedKeyword}\"");
        }
        return rate;
    }

    private static Command BuildList(CommonCliOptions common)
    {
        Positional<string?> kind = new("LIMIT", "List only table-size, write-rate or site-tables.") { Arity = ArgumentArity.ZeroOrOne };
        kind.AcceptOnlyFromAmong(LimitKinds);
        Command command = new("list", "List limits. Sizes are in bytes. The leader site also shows how much each table uses.") { kind };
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
            await run.PrintRowsAsync(["limit", "subject", "value", "used"], rows);
        });
    }

    /// <summary>Lists the limits of one kind, with values in the format that <c>limit set</c> accepts.</summary>
    private static async Task<IEnumerable<object?[]>> GetRowsAsync(
        RegattaClient client, string limit, CancellationToken token) => limit switch
        {
            TableSizeKind => (await client.Quotas.ListAsync(token)).Sizes.Select(
                object?[] (quota) => [limit, quota.Table, $"{quota.MaxBytes}", quota.HasUsedBytes ? quota.UsedBytes : null]),
            WriteRateKind =>
                (await client.Quotas.ListAsync(token)).Rates.Select(object?[] (rate) => [limit, rate.Who, FormatRate(rate), null]),
            _ => (await client.Access.ListPlacementsAsync(token)).Placements.Select(
                object?[] (placement) =>
                    [limit, placement.Sites, placement.Tables.Count > 0 ? string.Join(',', placement.Tables) : "(forgotten)", null]),
        };

    private static string FormatRate(WriteRate rate) => (rate.WritesPerSecond, rate.BytesPerSecond) switch
    {
        (var writes, 0) => $"{writes}/s",
        (0, var bytes) => $"{bytes}B/s",
        var (writes, bytes) => $"{writes}/s,{bytes}B/s",
    };
}
