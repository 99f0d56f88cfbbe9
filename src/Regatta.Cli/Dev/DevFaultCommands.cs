using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <summary><c>regatta dev delay</c>, <c>cut</c>, <c>kill</c> and <c>heal</c>: faults for the sites of a running <c>dev</c>.</summary>
internal static class DevFaultCommands
{
    // Bytes in flight wait out their delay even after a heal, so it must be short.
    private static readonly TimeSpan MaxDelay = TimeSpan.FromSeconds(5);

    /// <param name="directory">Finds the data directory of the process to talk to.</param>
    public static Command[] Create(CommandContext context, Func<ParseResult, string> directory)
    {
        Positional<string> site = new("SITE", "Name of the site, as printed by `regatta dev`.");
        Positional<string?> siteOrAll = new("SITE", "Name of the site. Omit it to heal all sites.") { Arity = ArgumentArity.ZeroOrOne };
        Positional<string> duration = new("DURATION", "One-way delay, such as 150ms; at most 5s. From 500ms up, some calls time out.");
        Command delay = new("delay", "Delay all traffic between a site and the other sites, in both directions.") { site, duration };
        Command cut = new("cut", "Drop all connections between a site and the other sites. Clients can still reach it.") { site };
        Command kill = new("kill", "Cut a site off and stop all its nodes. Its data is kept.") { site };
        Command heal = new("heal", "Undo delay, cut and kill: restore a site's network and restart its nodes.") { siteOrAll };
        return
        [
            Sends(delay, parsed => new DevRequest(DevAction.Delay, parsed.GetValue(site), ParseDelay(parsed.GetValue(duration)!))),
            Sends(cut, parsed => new DevRequest(DevAction.Cut, parsed.GetValue(site))),
            Sends(kill, parsed => new DevRequest(DevAction.Kill, parsed.GetValue(site))),
            Sends(heal, parsed => new DevRequest(DevAction.Heal, parsed.GetValue(siteOrAll))),
        ];

        Command Sends(Command command, Func<ParseResult, DevRequest> request)
        {
            command.SetAction(async (parsed, token) =>
                await context.PrintLineAsync(await DevControl.SendAsync(directory(parsed), request(parsed), token)));
            return command;
        }
    }

    private static TimeSpan ParseDelay(string text) => Duration.TryParse(text, out TimeSpan delay) && delay <= MaxDelay
        ? delay
        : throw CommandException.Usage($"\"{text}\" is not a delay from 1ms to 5s", "try 150ms; `regatta dev heal` removes a delay");
}
