using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class LeaderSiteCheck
{
    /// <summary>Fails at a follower site, and says how to reach the leader site.</summary>
    /// <param name="action">What is possible only there, such as "a table can be reverted".</param>
    public static async Task RequireLeaderSiteAsync(this CommandInvocation run, string action, CancellationToken token)
    {
        SitesResponse response = await run.Client.Site.SitesAsync(token);
        if (response.Sites[0].Leads)
            return;
        string leader = response.Sites.FirstOrDefault(static site => site.Leads) is { } leaderSite ? $" ({leaderSite.Name})" : "";
        string message = $"{response.Sites[0].Name} is a follower site, and {action} only at the leader site{leader}";
        string hint =
            "run the command with" + (run.SuggestedFlags.ForLeaderSite(response) ?? " the --context or --endpoints of the leader site");
        throw new CommandException(ExitCode.Failed, message, hint);
    }
}
