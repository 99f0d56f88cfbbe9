using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

internal static class DevSetFaultCommand
{
    // Delays are capped because bytes already in flight stay delayed even after the site is set to `up` again.
    private static readonly TimeSpan MaxInjectedLatency = TimeSpan.FromSeconds(5);

    public static Command Create(CommandContext context, Func<ParseResult, string> getDirectory)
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
            DevRequest request = ParseRequest(parsed.GetValue(site) is not "*" and var name ? name : null, parsed.GetValue(state)!);
            await context.PrintLineAsync(await DevControlChannel.SendAsync(getDirectory(parsed), request, token));
        });
        return command;
    }

    private static DevRequest ParseRequest(string? site, string state) => state switch
    {
        "down" => new(DevFaultAction.Kill, site),
        "cut" => new(DevFaultAction.Cut, site),
        "up" => new(DevFaultAction.Heal, site),
        _ when DurationArgument.TryParse(state, out TimeSpan delay) && delay <= MaxInjectedLatency =>
            new(DevFaultAction.Delay, site, delay),
        _ => throw CommandException.UsageError(
            $"'{state}' is not a valid STATE", "use 'down', 'cut', 'up', or a delay from 1ms to 5s, such as 150ms"),
    };
}
