using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// Builds the connection options to append when the CLI suggests a command to the user. Each option is preceded by a space. The secret in
/// --token is never included.
/// </summary>
internal sealed class ConnectionHints(ParseResult parsed, CommonOptions common, IReadOnlyDictionary<string, string> environment)
{
    /// <summary>The connection options that the user typed for the current command.</summary>
    public string Here => Typed(common.Endpoints) + Typed(common.Context) + Identity;

    private string Identity => Typed(common.Authorities) + Typed(common.Certificate) + Typed(common.Key) + Typed(common.TokenFile);

    /// <summary>
    /// Quotes a word for the shell. Suggested commands contain addresses reported by other sites, so quoting is needed to prevent command
    /// injection.
    /// </summary>
    public static string Quoted(string word) =>
        word.Length > 0 && word.All(static letter => char.IsAsciiLetterOrDigit(letter) || "-_.,:/@".Contains(letter))
            ? word
            : $"'{word.Replace("'", "'\"'\"'", StringComparison.Ordinal)}'";

    /// <summary>Returns the command-line options that connect to exactly the given node.</summary>
    public string ToNode(string endpoint) => To(endpoint, nodes => nodes.SequenceEqual(Addresses(endpoint)));

    /// <summary>Returns the command-line options that connect to any node in the given node's site.</summary>
    public string ToSite(string endpoint) => To(endpoint, nodes => nodes.Intersect(Addresses(endpoint)).Any());

    /// <summary>Returns the command-line options that connect to the leader site, or null if it has not reported its address.</summary>
    public string? ToLeaderSite(SitesResponse known) => known.Sites[0].Leads ? Here
        : known.Sites.FirstOrDefault(static site => site.Leads) is { Endpoint.Length: > 0 } leader ? ToSite(leader.Endpoint)
        : null;

    /// <summary>
    /// Returns the --context options to suggest when no node answers: one for each known context that shares no endpoint with the current
    /// command.
    /// </summary>
    public string[] OtherContexts() => [.. Contexts(nodes => !nodes.Intersect(Addresses(parsed.GetValue(common.Endpoints)!)).Any())];

    private static IEnumerable<string> Addresses(string endpoints) => CommaList.Split(endpoints).Select(static one => one.Split("://")[^1]);

    private string To(string endpoint, Func<IEnumerable<string>, bool> fits) =>
        (Contexts(fits).FirstOrDefault() ?? $" --endpoints {Quoted(endpoint)}{Typed(common.Context)}") + Identity;

    private IEnumerable<string> Contexts(Func<IEnumerable<string>, bool> fits) => SavedContexts.Load(environment).WithDevSites(environment)
        .Where(context => context.Value.Endpoints is { } endpoints && fits(Addresses(endpoints)))
        .Select(static context => $" --context {Quoted(context.Key)}");

    private string Typed(Option<string> option) =>
        parsed.GetResult(option) is { Implicit: false } ? $" {option.Name} {Quoted(parsed.GetValue(option)!)}" : "";
}
