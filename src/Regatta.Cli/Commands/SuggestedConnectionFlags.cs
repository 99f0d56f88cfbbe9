using System.CommandLine;
using Regatta.Cli.Settings;
using Regatta.Protocol.V1Ext;
using static Regatta.Security.UntrustedText;

namespace Regatta.Cli.Commands;

/// <summary>
/// Builds the connection options to append when the CLI suggests a command to the user. Each option is preceded by a space. The secret in
/// --token is never included.
/// </summary>
internal sealed class SuggestedConnectionFlags(ParseResult parsed, CommonCliOptions common, IReadOnlyDictionary<string, string> environment)
{
    private const string ContextPlaceholder = " --context CONTEXT_OF_THAT_SITE";

    /// <summary>The connection options that the user typed for the current command.</summary>
    public string CurrentFlagsText => FormatIfSet(common.Endpoints) + FormatIfSet(common.ContextName) + CredentialFlagsText;

    private string CredentialFlagsText => FormatIfSet(common.CaCertificateFile) + FormatIfSet(common.TlsCertificateFile)
        + FormatIfSet(common.TlsKeyFile) + FormatIfSet(common.TokenFile);

    private bool HasCredential => ((Option<string>[])[common.BearerToken, common.TokenFile, common.TlsCertificateFile])
        .Any(option => parsed.GetValue(option) is { Length: > 0 }) || common.FindSignIn(parsed) is not null;

    // A context does not replace these variables unless it has the same setting.
    private bool HasCredentialEnvVar => ((string[])["REGATTA_TOKEN", "REGATTA_TOKEN_FILE", "REGATTA_CERT"])
        .Any(name => environment.GetValueOrDefault(name) is { Length: > 0 });

    /// <summary>Returns the command-line options that connect to exactly the given node.</summary>
    /// <param name="isLocalSite">Whether the address comes from the site that the user has connected to.</param>
    public string ForNode(string endpoint, bool isLocalSite) =>
        ForEndpoint(endpoint, isLocalSite, nodes => nodes.SequenceEqual(ParseAddresses(endpoint)));

    /// <summary>Returns the command-line options that connect to any node of the other site that has reported this address.</summary>
    public string ForSite(string endpoint) => ForEndpoint(endpoint, isLocalSite: false, SharesAddressWith(endpoint));

    /// <summary>Returns the command-line options that connect to the leader site, or null if there are none to suggest.</summary>
    public string? ForLeaderSite(SitesResponse response)
    {
        if (response.Sites[0].Leads)
            return CurrentFlagsText;
        if (response.Sites.FirstOrDefault(static site => site.Leads) is { Endpoint.Length: > 0 } leader
            && ForSite(leader.Endpoint) is not ContextPlaceholder and var options)
            return options;
        return null;
    }

    /// <summary>
    /// Returns the --context options to suggest when no node answers: one for each known context that shares no endpoint with the current
    /// command.
    /// </summary>
    public string[] GetOtherContexts() =>
        [.. FindContexts(nodes => !nodes.Intersect(ParseAddresses(parsed.GetValue(common.Endpoints)!)).Any())];

    private static IEnumerable<string> ParseAddresses(string endpoints) =>
        endpoints.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries)
            .Select(static endpoint => endpoint.Split("://")[^1]);

    private static Func<IEnumerable<string>, bool> SharesAddressWith(string endpoint) =>
        nodes => nodes.Intersect(ParseAddresses(endpoint)).Any();

    /// <summary>
    /// Another site can report any address, so the current credential never goes there. A saved context is safe if it is used alone,
    /// because the user chose both its addresses and its credential.
    /// </summary>
    private string ForEndpoint(string endpoint, bool isLocalSite, Func<IEnumerable<string>, bool> matches)
    {
        if (isLocalSite || !HasCredential)
        {
            return (FindContexts(matches).FirstOrDefault() ?? $" --endpoints {ShellArgument(endpoint)}{FormatIfSet(common.ContextName)}")
                + CredentialFlagsText;
        }

        if (HasCredentialEnvVar)
            return ContextPlaceholder;
        return FindContexts(matches, SharesAddressWith(endpoint)).FirstOrDefault(ContextPlaceholder);
    }

    /// <summary>Contexts with the current credential come first, so that a suggestion keeps the user's identity if it can.</summary>
    /// <param name="filters">Each selects contexts by their addresses. Earlier ones are preferred.</param>
    private IEnumerable<string> FindContexts(params Func<IEnumerable<string>, bool>[] filters)
    {
        KeyValuePair<string, SavedContext>[] contexts = [.. SavedContexts.Load(environment).WithDevSites(environment)];
        return filters
            .SelectMany(matches => contexts.Where(context => context.Value.Endpoints is { } nodes && matches(ParseAddresses(nodes))))
            .OrderByDescending(context => HasCurrentCredential(context.Value))
            .Select(static context => $" --context {ShellQuote(context.Key)}");
    }

    private bool HasCurrentCredential(SavedContext context) =>
        context.Cert == GetFullPath(common.TlsCertificateFile) && context.TokenFile == GetFullPath(common.TokenFile);

    private string? GetFullPath(Option<string> option) => parsed.GetValue(option) is { Length: > 0 } file ? Path.GetFullPath(file) : null;

    private string FormatIfSet(Option<string> option) =>
        parsed.GetResult(option) is { Implicit: false } ? $" {option.Name} {ShellQuote(parsed.GetValue(option)!)}" : "";
}
