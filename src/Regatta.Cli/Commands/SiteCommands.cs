using System.CommandLine;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site</c>: changes the leader site, and recovers sites.</summary>
internal static class SiteCommands
{
    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("site", "Change the leader site, or recover a site. To list the sites, use `regatta status`.")
        {
            SitePromoteCommand.Create(common),
            SiteRecoverCommand.Create(common),
            SiteSurplusCommand.Create(common),
        });
}
