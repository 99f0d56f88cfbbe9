using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <summary><c>regatta dev set</c>: injects or clears simulated faults at the sites of a running <c>regatta dev</c>.</summary>
internal static class DevSetCommand
{
    // Delays are capped because bytes already in flight stay delayed even after the site is set to `up` again.
    private static readonly TimeSpan MaxDelay = TimeSpan.FromSeconds(5);

    /// <param name="directory">Returns the data directory of the running <c>regatta dev</c> to control.</param>
    public static Command Create(CommandContext context, Func<ParseResult, string> directory)
    {
        Positional<string> site = new("SITE", "Name of the site, as printed by `regatta dev`, or '*' for all sites.");
        Positional<string> state = new("STATE",
            "down: stop all its nodes. Its data is kept.\ncut: drop its connections to other sites. Clients can still reach it.\n"
                + "A duration up to 5s, such as 150ms: delay its traffic with other sites by this much in each direction. "
                + "From 500ms up, some calls time out.\nup: undo all of these.");
        state.CompletionSources.Add("down", "cut", "up");
        Command command = new("set", "Stop, cut off, delay or restore a site of a running `regatta dev`.") { site, state };
        command.SetAction(async (parsed, token) =>
        {
            DevRequest request = Request(parsed.GetValue(site) is not "*" and var name ? name : null, parsed.GetValue(state)!);
            await context.PrintLineAsync(await DevControl.SendAsync(directory(parsed), request, token));
        });
        return command;
    }

    private static DevRequest Request(string? site, string state) => state switch
    {
        "down" => new(DevAction.Kill, site),
        "cut" => new(DevAction.Cut, site),
        "up" => new(DevAction.Heal, site),
        _ when Duration.TryParse(state, out TimeSpan delay) && delay <= MaxDelay => new(DevAction.Delay, site, delay),
        _ => throw CommandException.Usage(
            $"'{state}' is not a valid STATE", "use 'down', 'cut', 'up', or a delay from 1ms to 5s, such as 150ms"),
    };
}
