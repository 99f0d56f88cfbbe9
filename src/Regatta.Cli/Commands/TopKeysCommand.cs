using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta top</c>: shows the busiest tables, keys and clients of a site, estimated from a sample of recent calls.</summary>
internal static class TopKeysCommand
{
    private static readonly string[] OutputColumns =
        ["table", "key", "reads_per_s", "writes_per_s", "client", "requests_per_s", "connections", "watches"];

    public static Command Create(CommonCliOptions common)
    {
        Flag once = new("--once", "Print once and exit, instead of refreshing every second.");
        ValueOption<int> count = new("--limit", "N", "Number of keys, and of clients, to show.", defaultValue: 20) { Aliases = { "-n" } };
        Command command = new(
            "top",
            "Show a site's busiest tables, keys and clients, estimated from a sample of the last few seconds. Rows with only a table are "
                + "its totals. A client is an authenticated name, or else an IP address. Its requests are its calls and its messages on "
                + "streams.")
        {
            once, count,
        };
        return common.SetAction(common.WithClientOptions(command), (run, token) => run.Get(once)
            ? ShowAsync(run, run.Get(count), clearScreen: false, token)
            : run.RepeatUntilInterruptedAsync(() => ShowAsync(run, run.Get(count), run.Context.OutputIsTerminal, token), token));
    }

    private static async Task ShowAsync(CommandInvocation run, int count, bool clearScreen, CancellationToken token)
    {
        HotKeysResponse reply = await run.Client.Site.HotKeysAsync(token);
        if (clearScreen)
            await run.Context.PrintAsync(static output => output.WriteRaw("\x1b[H\x1b[J"u8, newLine: false));
        HotKey[] rows = [.. reply.Tables, .. reply.Keys.Take(count), .. reply.Clients.Take(count)];
        await run.PrintRowsAsync(OutputColumns, rows.Select(ToRow));
    }

    private static object?[] ToRow(HotKey key) =>
    [
        ResultPrinter.NullIfEmpty(key.Table),
        key.Key.IsEmpty ? null : ByteEscaping.Escape(key.Key.Span),
        (long)Math.Round(key.ReadsPerSecond),
        (long)Math.Round(key.WritesPerSecond),
        .. ToClientCells(key),
    ];

    private static object?[] ToClientCells(HotKey key)
    {
        if (key.Client.Length == 0)
            return [null, null, null, null];
        return [key.Client, (long)Math.Round(key.RequestsPerSecond), (long)key.Connections, (long)key.Watches];
    }
}
