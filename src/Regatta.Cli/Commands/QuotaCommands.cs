using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Node.Options;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>The commands for quotas: <c>regatta table set</c>, <c>table quotas</c> and <c>access rate</c>.</summary>
internal static class QuotaCommands
{
    public static Command SetSize(CommonOptions common)
    {
        Positional<string> name = new("NAME", "Name of the table.");
        ValueOption<string?> maxBytes = new(
            "--max-bytes", "SIZE", "Maximum size of the table's keys and values, such as 500MiB. Set to 0 for no limit.")
        { Required = true };
        Command command = new("set", "Set a table's size quota. Writes that would exceed it are refused; deletes always work.")
        {
            name, maxBytes,
        };
        return common.Runs(command, async (run, token) =>
        {
            SizeQuota quota = new() { Table = run.Get(name), MaxBytes = SizeOf(run, maxBytes) };
            await run.Client.Quotas.SetSizeAsync(quota, token);
            await run.PrintFieldsAsync(("table", quota.Table), ("max_bytes", Limit(quota.MaxBytes)));
        });
    }

    public static Command ListSizes(CommonOptions common) => common.Runs(
        new Command("quotas", "List the size quotas of tables. The leader site also shows how much of each is used."),
        async (run, token) => await run.PrintRowsAsync(
            ["name", "used_bytes", "max_bytes"],
            (await run.Client.Quotas.ListAsync(token)).Sizes.Select(
                static quota => (object?[])[quota.Table, quota.HasUsedBytes ? quota.UsedBytes : null, quota.MaxBytes])));

    public static Command Rate(CommonOptions common) =>
        new("rate", "Limit how fast clients can write.") { SetRate(common), ListRates(common) };

    private static Command SetRate(CommonOptions common)
    {
        Positional<string> who = new("WHO", "An identity, or '*' for each identity that has no rate of its own.");
        ValueOption<long?> writes = new("--writes", "COUNT", "Maximum number of writes per second. Set to 0 for no limit.");
        ValueOption<string?> bytes = new("--bytes", "SIZE", "Maximum bytes written per second, such as 1MiB. Set to 0 for no limit.");
        Command command = new("set", "Replace an identity's write rate. Faster writes are refused; deletes always work.")
        {
            who, writes, bytes,
        };
        return common.Runs(command, async (run, token) =>
        {
            if (run.Get(writes) is null && run.Get(bytes) is null)
                throw CommandException.Usage("no limit was given", "use --writes, --bytes or both; --writes 0 removes the rate");
            WriteRate rate = new() { Who = run.Get(who), WritesPerSecond = run.Get(writes) ?? 0, BytesPerSecond = SizeOf(run, bytes) };
            await run.Client.Quotas.SetRateAsync(rate, token);
            await run.PrintFieldsAsync(
                ("who", rate.Who), ("writes_per_second", Limit(rate.WritesPerSecond)), ("bytes_per_second", Limit(rate.BytesPerSecond)));
        });
    }

    private static Command ListRates(CommonOptions common) => common.Runs(
        new Command("list", "List write rates."),
        async (run, token) => await run.PrintRowsAsync(
            ["who", "writes_per_second", "bytes_per_second"],
            (await run.Client.Quotas.ListAsync(token)).Rates.Select(
                static rate => (object?[])[rate.Who, Limit(rate.WritesPerSecond), Limit(rate.BytesPerSecond)])));

    private static long? Limit(long limit) => limit == 0 ? null : limit;

    private static long SizeOf(Invocation run, ValueOption<string?> option) =>
        ByteSize.TryParse(run.Get(option) ?? "0", out long size, out string? problem)
            ? size
            : throw CommandException.Usage($"{option.Name} {problem}", "use 0 for no limit");
}
