using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>The connection options for a suggested command, each preceded by a space. Never includes the secret in --token.</summary>
internal sealed class ConnectionHints(ParseResult parsed, CommonOptions common, IReadOnlyDictionary<string, string> environment)
{
    /// <summary>The options that the user typed.</summary>
    public string Here => Typed(common.Endpoints) + Typed(common.Context) + Identity;

    private string Identity => Typed(common.Authorities) + Typed(common.Certificate) + Typed(common.Key) + Typed(common.TokenFile);

    /// <summary>Quotes a word for a shell. Other sites choose their addresses, so they must not be able to end the command.</summary>
    public static string Quoted(string word) =>
        word.Length > 0 && word.All(static letter => char.IsAsciiLetterOrDigit(letter) || "-_.,:/@".Contains(letter))
            ? word
            : $"'{word.Replace("'", "'\"'\"'", StringComparison.Ordinal)}'";

    /// <summary>Reaches exactly this node.</summary>
    public string ToNode(string endpoint) => To(endpoint, nodes => nodes.SequenceEqual(Addresses(endpoint)));

    /// <summary>Reaches any node of this node's site.</summary>
    public string ToSite(string endpoint) => To(endpoint, nodes => nodes.Intersect(Addresses(endpoint)).Any());

    /// <returns>Null if the leader site has not reported its address.</returns>
    public string? ToLeaderSite(SitesResponse known) => known.Sites[0].Leads ? Here
        : known.Sites.FirstOrDefault(static site => site.Leads) is { Endpoint.Length: > 0 } leader ? ToSite(leader.Endpoint)
        : null;

    /// <summary>One --context for each context that has none of this command's endpoints.</summary>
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
