using System.CommandLine;
using Regatta.Cli.Input;

namespace Regatta.Cli.Commands;

internal static class SiteForgetCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> name = new("SITE", "The site's name, or its ID if it has none.");
        Flag force = new("--force", "Forget the site even if it is unknown or still running, for example because it was stolen.");
        Command command = new("forget", "Remove a site that is gone for good, and revoke its rights.") { name, force };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, (run, token) => confirmation.ConfirmAndApplyAsync(
            run, run.Get(name),
            isDryRun => run.Client.Access.ForgetSiteAsync(new() { Name = run.Get(name), Force = run.Get(force), DryRun = isDryRun }, token),
            token));
    }
}
