using System.CommandLine;
using Regatta.Cli.Health;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.RevisionAtSite.Types;

namespace Regatta.Cli.Commands.Kv;

/// <summary>Implements <c>--wait-for</c>, which makes a command wait until its write has been replicated to the named sites.</summary>
internal sealed class SiteWaiter
{
    private readonly ValueOption<string?> _waitForSitesOption = new("--wait-for", "SITES",
        "Wait until these sites have the write: names, or prefixes followed by *, separated by commas. "
            + "Exits with code 6 and names the sites that do not confirm it in time.");

    private readonly ValueOption<string?> _timeoutOption =
        new("--wait-timeout", "DURATION", "How long --wait-for waits. The default is 30s.");

    public SiteWaiter(Command command)
    {
        command.Add(_waitForSitesOption);
        command.Add(_timeoutOption);
    }

    /// <summary>
    /// Call this before the write, so that a mistyped site name or a missing permission fails the command before it changes anything.
    /// </summary>
    public async Task ValidateOptionsAsync(CommandInvocation run, CancellationToken token)
    {
        if (run.Get(_waitForSitesOption) is null && run.Get(_timeoutOption) is null)
            return;
        if (GetSites(run).Length == 0)
            throw CommandException.UsageError(
                run.Get(_waitForSitesOption) is null ? "--wait-timeout requires --wait-for" : "--wait-for must name at least one site",
                "use --wait-for '*' for all sites");
        _ = GetTimeout(run);
        await run.Client.Site.WaitForSitesAsync(run.Table, 0, GetSites(run), TimeSpan.Zero, token);
    }

    /// <summary>Waits until the sites named by <c>--wait-for</c> have the write. Does nothing without that option.</summary>
    /// <exception cref="CommandException">
    /// The write succeeded, but not all sites confirmed it. The exit code is <see cref="ExitCode.Applied"/>.
    /// </exception>
    public async Task WaitAsync(CommandInvocation run, ResponseHeader? header, CancellationToken token)
    {
        if (GetSites(run).Length == 0)
            return;
        RevisionSitesResponse reply = await QuerySitesAsync(run, header?.Revision ?? 0, token);
        RevisionAtSite[] excluded = [.. reply.Sites.Where(static site => site.Presence == Presence.Excluded)];
        if (excluded.Length > 0)
            run.Warn($"did not wait for {UnitFormatter.FormatCount(excluded.Length, "site")} not allowed to store table '{run.Table}'");
        if (reply.IsConfirmed)
            return;
        RevisionAtSite[] missing = [.. reply.Sites.Where(static site => site.Presence is Presence.Absent or Presence.Unknown)];
        string reasons = string.Join("; ", missing.GroupBy(static site => site.Reason, static site => site.Name)
            .Select(static names => $"{string.Join(", ", names)} ({names.Key})"));
        if (missing.Length == 0)
            throw UnconfirmedError(reply.Revision, "this site could not get the list of all sites");
        string allSites = UnitFormatter.FormatCount(reply.Sites.Count - excluded.Length, "site");
        throw UnconfirmedError(reply.Revision, $"{missing.Length} of {allSites} did not confirm it: {reasons}");
    }

    private static CommandException UnconfirmedError(ulong revision, string problem) => new(
        ExitCode.Applied, $"revision {revision} was written, but {problem}", "do not repeat the write; see `regatta site list --problems`");

    private string[] GetSites(CommandInvocation run) => CommaList.Split(run.Get(_waitForSitesOption) ?? "");

    private TimeSpan GetTimeout(CommandInvocation run) => DurationArgument.Parse(run.Get(_timeoutOption) ?? "30s", _timeoutOption.Name);

    private async Task<RevisionSitesResponse> QuerySitesAsync(CommandInvocation run, ulong revision, CancellationToken token)
    {
        try
        {
            return await run.Client.Site.WaitForSitesAsync(run.Table, revision, GetSites(run), GetTimeout(run), token);
        }
        catch (RegattaException e)
        {
            throw UnconfirmedError(revision, $"the sites could not be checked: {e.Message}");
        }
    }
}
