using Regatta.Cli.Input;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Refuses a node's empty options, which a template or a script produces if a variable of its own is not set. An empty <c>tls.cert</c>
/// would turn TLS off. A new option is covered unless it is listed here.
/// </summary>
internal static class EmptySettingCheck
{
    /// <summary>Without these, a node only serves, sends or trusts less.</summary>
    private static readonly string[] Harmless =
    [
        "node-name", "telemetry.endpoint", "raft.trace-dir", "tables.names", "etcd.listen", "join", "join-file",
        "api.advertise-address", "replication.address", "replication.advertise-address", "replication.leader-address",
        "tls.join-ca", "tls.join-ca-key",
        "access.oidc-issuer", "access.oidc-issuers", "access.oidc-client-id", "access.oidc-groups-claim", "access.oidc-scopes",
        "access.oidc-public-secret", "access.oidc-console-client-id", "access.oidc-console-public-secret",
    ];

    private static readonly string[] ListTypes = ["list", "members", "routes"];

    public static bool MayBeEmpty(string option) => Harmless.Contains(option);

    /// <returns>An error message that names the option, or null.</returns>
    public static string? FindProblem(OptionDefinition option, string text)
    {
        if (MayBeEmpty(option.Name))
            return null;
        if (string.IsNullOrWhiteSpace(text))
            return $"{option.Name} is empty; give it a value, or leave it out";
        if (ListTypes.Contains(option.Type) && CommaList.HasEmptyElement(text))
            return $"{option.Name} has an empty element; {EmptyValueCheck.Hint}";
        return null;
    }
}
