using System.CommandLine;
using Regatta.Cli.Health;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site</c>: changes the leader site, and recovers sites.</summary>
internal static class SiteCommands
{
    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("site", "List the sites, change the leader site, or recover a site.")
        {
            SiteListCommand.Create(common),
            SiteInviteCommand.Create(common),
            SitePromoteCommand.Create(common),
            SiteRecoverCommand.Create(common),
            SiteSurplusCommand.Create(common),
            PlacementCommands.Set(common),
            PlacementCommands.Unset(common),
            PlacementCommands.Tables(common),
            PlacementCommands.Forget(common),
        });
}
