using System.CommandLine;

namespace Regatta.Cli.Commands;

internal static class SiteCommands
{
    public static Command Create(CommonCliOptions common, Command list) =>
        common.WithClientOptions(new Command("site", "Create and list sites, change the leader site, or recover a site.")
        {
            list,
            SiteInitCommand.Create(common),
            SiteInviteCommand.Create(common),
            SitePromoteCommand.Create(common),
            SiteRecoverCommand.Create(common),
            SiteSurplusWritesCommand.Create(common),
            SiteWitnessesCommand.Create(common),
            SiteForgetCommand.Create(common),
        });
}
