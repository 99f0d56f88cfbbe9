using System.Collections.Immutable;
using System.Text.RegularExpressions;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

/// <summary>Parses and formats <c>access.oidc-issuers</c>, such as <c>ci.issuer=https://ci.example,ci.client-id=regatta</c>.</summary>
internal static partial class OidcIssuerListParser
{
    public static readonly OptionKind<ImmutableArray<OidcOptions>> Kind = new("issuers", TryParse, Format);

    private static readonly (string Name, Func<OidcOptions, string> Get, Func<OidcOptions, string, OidcOptions> With)[] Settings =
    [
        ("issuer", o => o.Issuer, (o, v) => o with { Issuer = v }),
        ("client-id", o => o.ClientId, (o, v) => o with { ClientId = v }),
        ("name-claim", o => o.NameClaim, (o, v) => o with { NameClaim = v }),
        ("groups-claim", o => o.GroupsClaim, (o, v) => o with { GroupsClaim = v }),
        ("keys-file", o => o.KeysFile, (o, v) => o with { KeysFile = v }),
    ];

    private static bool TryParse(string text, out ImmutableArray<OidcOptions> value, out string? problem)
    {
        SortedDictionary<string, OidcOptions> issuers = new(StringComparer.Ordinal);
        HashSet<(string, string)> seen = [];
        problem = null;
        foreach (string part in text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            Match match = EntryPattern().Match(part);
            (string name, string setting) = (match.Groups[1].Value, match.Groups[2].Value);
            if (!match.Success)
                problem = "must be a list of ISSUER.SETTING=VALUE, where ISSUER has up to 32 characters of a-z, 0-9 and '-'";
            else if (Array.Find(Settings, entry => entry.Name == setting).With is not { } set)
                problem = $"can have only the settings {string.Join(", ", Settings.Select(static entry => entry.Name))}";
            else if (!seen.Add((name, setting)))
                problem = $"must set {name}.{setting} only once";
            else
                issuers[name] = set(issuers.GetValueOrDefault(name) ?? new() { Name = name }, match.Groups[3].Value);
        }

        value = [.. issuers.Values];
        return problem is null;
    }

    private static string Format(ImmutableArray<OidcOptions> issuers) => string.Join(',', issuers.SelectMany(static issuer => Settings
        .Where(setting => setting.Get(issuer) != setting.Get(new()))
        .Select(setting => $"{issuer.Name}.{setting.Name}={setting.Get(issuer)}")));

    [GeneratedRegex(@"^([a-z0-9-]{1,32})\.([^=]+)=(\P{Cc}*)$", RegexOptions.CultureInvariant)]
    private static partial Regex EntryPattern();
}
