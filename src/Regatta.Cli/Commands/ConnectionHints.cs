using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;
using static Regatta.Security.UntrustedText;

namespace Regatta.Cli.Commands;

/// <summary>
/// Builds the connection options to append when the CLI suggests a command to the user. Each option is preceded by a space. The secret in
/// --token is never included.
/// </summary>
internal sealed class ConnectionHints(ParseResult parsed, CommonOptions common, IReadOnlyDictionary<string, string> environment)
{
    private const string UnknownContext = " --context CONTEXT_OF_THAT_SITE";

    /// <summary>The connection options that the user typed for the current command.</summary>
    public string Here => Typed(common.Endpoints) + Typed(common.Context) + Identity;

    private string Identity => Typed(common.Authorities) + Typed(common.Certificate) + Typed(common.Key) + Typed(common.TokenFile);

    private bool HasCredential => ((Option<string>[])[common.Token, common.TokenFile, common.Certificate])
        .Any(option => parsed.GetValue(option) is { Length: > 0 }) || common.SignInFor(parsed) is not null;

    // A context does not replace these variables unless it has the same setting.
    private bool HasCredentialVariable => ((string[])["REGATTA_TOKEN", "REGATTA_TOKEN_FILE", "REGATTA_CERT"])
        .Any(name => environment.GetValueOrDefault(name) is { Length: > 0 });

    /// <summary>Returns the command-line options that connect to exactly the given node.</summary>
    /// <param name="isHere">Whether the address comes from the site that the user has connected to.</param>
    public string ToNode(string endpoint, bool isHere) => To(endpoint, isHere, nodes => nodes.SequenceEqual(Addresses(endpoint)));

    /// <summary>Returns the command-line options that connect to any node of the other site that has reported this address.</summary>
    public string ToSite(string endpoint) => To(endpoint, isHere: false, IsOfSite(endpoint));

    /// <summary>Returns the command-line options that connect to the leader site, or null if there are none to suggest.</summary>
    public string? ToLeaderSite(SitesResponse known) => known.Sites[0].Leads ? Here
        : known.Sites.FirstOrDefault(static site => site.Leads) is { Endpoint.Length: > 0 } leader
            && ToSite(leader.Endpoint) is not UnknownContext and var options ? options
        : null;

    /// <summary>
    /// Returns the --context options to suggest when no node answers: one for each known context that shares no endpoint with the current
    /// command.
    /// </summary>
    public string[] OtherContexts() => [.. Contexts(nodes => !nodes.Intersect(Addresses(parsed.GetValue(common.Endpoints)!)).Any())];

    private static IEnumerable<string> Addresses(string endpoints) => CommaList.Split(endpoints).Select(static one => one.Split("://")[^1]);

    private static Func<IEnumerable<string>, bool> IsOfSite(string endpoint) => nodes => nodes.Intersect(Addresses(endpoint)).Any();

    /// <summary>
    /// Another site can report any address, so the current credential never goes there. A saved context is safe if it is used alone,
    /// because the user chose both its addresses and its credential.
    /// </summary>
    private string To(string endpoint, bool isHere, Func<IEnumerable<string>, bool> fits) => isHere || !HasCredential
        ? (Contexts(fits).FirstOrDefault() ?? $" --endpoints {Argument(endpoint)}{Typed(common.Context)}") + Identity
        : HasCredentialVariable ? UnknownContext
        : Contexts(fits).Concat(Contexts(IsOfSite(endpoint))).FirstOrDefault(UnknownContext);

    private IEnumerable<string> Contexts(Func<IEnumerable<string>, bool> fits) => SavedContexts.Load(environment).WithDevSites(environment)
        .Where(context => context.Value.Endpoints is { } endpoints && fits(Addresses(endpoints)))
        .Select(static context => $" --context {Quoted(context.Key)}");

    private string Typed(Option<string> option) =>
        parsed.GetResult(option) is { Implicit: false } ? $" {option.Name} {Quoted(parsed.GetValue(option)!)}" : "";
}
