using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// <c>regatta site witnesses</c>: lists or sets the witnesses, the sites that grant the leader site its lease to accept writes.
/// </summary>
internal static class SiteWitnessesCommand
{
    // The timeout is long because changing the witnesses takes one full period of the leader site's lease. The server also waits for sites
    // that do not respond.
    private static readonly TimeSpan MinCallTimeout = TimeSpan.FromSeconds(45);

    public static Command Create(CommonCliOptions common)
    {
        Positional<string?> sites = new("SITES", "Three or five sites, separated by commas, including the leader site.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        Flag off = new("--off", "Stop using witnesses, or decline them, so that `regatta status` stops asking.");
        Command command = new(
            "witnesses",
            "List or name the witnesses. The leader site accepts writes only while it reaches a majority of them, so it stops before "
                + "they let another site be promoted.")
        {
            sites, off,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            using RegattaClient client = LongRunningCall.CreateClient(run, MinCallTimeout);
            WitnessesRequest request = new() { Sites = { CommaList.Split(run.Get(sites) ?? "") }, Off = run.Get(off) };
            if (request.Off || request.Sites.Count > 0)
            {
                WitnessesResponse dryRun = await client.Site.WitnessesAsync(new(request) { DryRun = true }, token);
                if (!await confirmation.ConfirmAsync(run, dryRun.Plan, "witnesses", token))
                    return;
            }

            WitnessesResponse reply = await client.Site.WitnessesAsync(request, token);
            await run.PrintRowsAsync(
                ["site", "state"],
                reply.Witnesses.Select(static witness => (object[])[witness.Name, witness.Problem.Length > 0 ? witness.Problem : "ok"]));
            if (reply.Witnesses.Count == 0)
                run.Context.StandardError.WriteLine("there are no witnesses");
        });
    }
}
