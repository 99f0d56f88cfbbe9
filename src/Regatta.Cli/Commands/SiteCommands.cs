using System.CommandLine;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site</c>: changes the leader site, and recovers sites.</summary>
internal static class SiteCommands
{
    public static Command Create(CommonOptions common, Command list) =>
        common.Connected(new Command("site", "List the sites, change the leader site, or recover a site.")
        {
            list,
            SiteInviteCommand.Create(common),
            SitePromoteCommand.Create(common),
            SiteRecoverCommand.Create(common),
            SiteSurplusCommand.Create(common),
            SiteWitnessesCommand.Create(common),
            SiteForgetCommand.Create(common),
        });
}
