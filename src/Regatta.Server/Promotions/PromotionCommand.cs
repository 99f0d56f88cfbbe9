using System.Globalization;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1Ext;
using Regatta.Security;

namespace Regatta.Server.Promotions;

/// <summary>Spells out the command that an operator can run after a forced promotion was refused. It ends the error's message.</summary>
internal static class PromotionCommand
{
    /// <summary>In <c>--skip-sites</c>, this stands for all sites.</summary>
    public const string AllSites = "*";

    private const string SkipSitesKey = "skip_sites";

    public static bool Skips(this IList<string> skipped, string site) => skipped.Contains(site) || skipped.Contains(AllSites);

    /// <summary>Marks a refusal that these names in <c>--skip-sites</c> would lift.</summary>
    public static ServerError UnlessSkipping(this ServerError error, params string[] sites) =>
        error.With(SkipSitesKey, string.Join(',', Abbreviate(sites)));

    public static string[] Abbreviate(string[] sites) => sites.Length > NameList.MaxListed ? [AllSites] : sites;

    /// <summary>Awaits a step of a promotion. If skipping sites would lift its refusal, adds the command for that.</summary>
    public static async Task<T> CompleteRefusalAsync<T>(Task<T> step, PromoteRequest request)
    {
        try
        {
            return await step;
        }
        catch (ServerException e) when (e.Error.Metadata.ContainsKey(SkipSitesKey))
        {
            string[] sites = e.Error.Metadata[SkipSitesKey].Split(',');
            PromoteRequest next = new(request) { SkipSites = { sites.Except(request.SkipSites) } };
            throw Refuse($"{e.Message}. To skip {NameList.FormatBriefly(sites)}", next).ToException();
        }
    }

    /// <param name="reason">Ends with the purpose of the next command, such as "To go on".</param>
    public static ServerError Refuse(string reason, PromoteRequest next) =>
        ServerError.FailedPrecondition($"{reason}, run `{Format(next)}`").With(ErrorDetails.CommandKey, Format(next));

    private static string Format(PromoteRequest request)
    {
        List<string> words = ["regatta site promote --force"];
        if (request.OldLeaderStopped)
            words.Add("--old-leader-stopped");
        if (request.WithoutWitnesses)
            words.Add("--without-witnesses");
        if (request.AcceptLoss)
            words.Add("--accept-loss");
        AddList("--skip-sites", request.SkipSites);
        AddList("--trust-sites", request.TrustSites);
        AddList("--give-up-tables", request.GiveUpTables);
        if (request.BumpRevision > 0)
            words.Add(string.Create(CultureInfo.InvariantCulture, $"--bump-revision {request.BumpRevision}"));
        return string.Join(' ', words);

        void AddList(string option, IList<string> names)
        {
            if (names.Count > 0)
                words.Add($"{option} {string.Join(',', names.Select(UntrustedText.ShellArgument))}");
        }
    }
}
