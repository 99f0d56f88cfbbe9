using Regatta.Security;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

/// <summary>Checks only the options. The certificate files are checked when they are read.</summary>
internal static class SecurityOptionsValidator
{
    private const string TlsHint =
        "set tls.cert, tls.key and tls.ca (`regatta certs create` makes them for a trial), or --insecure if nobody else is on that network";

    public static IEnumerable<string> Validate(NodeOptions options)
    {
        TlsOptions tls = options.Tls;
        foreach (string problem in ValidateKeyPair("tls.cert", "tls.key", tls.Files)
            .Concat(ValidateKeyPair("api.cert-filename", "api.key-filename", tls.Api.Files))
            .Concat(ValidateKeyPair("replication.cert-filename", "replication.key-filename", tls.Replication.Files)))
            yield return problem;
        (string Callers, string Option)[] portsWithoutCa = [.. FindPortsWithoutCa(options)];
        if (portsWithoutCa.Length > 0)
            yield return "tls.ca must be set: it verifies the certificates of "
                + $"{string.Join(" and ", portsWithoutCa.Select(static port => port.Callers))}; "
                + $"or set {string.Join(" and ", portsWithoutCa.Select(static port => port.Option))} to false";
        if (options.HasOtherNodes && tls.PeerFiles is { Certificate.Length: > 0, Authorities: "" })
            yield return "tls.ca must be set in a site of several nodes: the CA that signed the nodes' certificates";
        foreach (string problem in ValidateExposedPorts(options))
            yield return problem;
        if (options.Oidc is { Issuer: "", ClientId: not "" } or { Issuer: not "", ClientId: "" })
            yield return "access.oidc-issuer and access.oidc-client-id must be set together";
        foreach (string problem in ValidateIssuers(options))
            yield return problem;
    }

    /// <summary>
    /// Like <see cref="Validate"/>, but assumes that the site also has the given nodes, even if the configuration does not list them.
    /// </summary>
    /// <param name="nodes">The nodes' addresses (HOST:PORT), keyed by node id.</param>
    public static IEnumerable<string> ValidateWithNodes(NodeOptions options, IEnumerable<KeyValuePair<long, string>> nodes) =>
        Validate(options with { RaftInitialMembers = options.RaftInitialMembers.SetItems(nodes) });

    private static IEnumerable<string> ValidateIssuers(NodeOptions options)
    {
        if (options.Oidc is { ConsoleClientId: "", ConsolePublicSecret: not "" })
            yield return "access.oidc-console-client-id must be set together with access.oidc-console-public-secret";
        // At other providers, a client with a secret is confidential. An issuer on this machine is a trial.
        if (options.Oidc is not ({ PublicSecret: "", ConsolePublicSecret: "" } or { Issuer: TokenClaims.GoogleIssuer })
            && Uri.TryCreate(options.Oidc.Issuer, UriKind.Absolute, out Uri? issuer) && !issuer.IsLoopback)
            yield return "access.oidc-public-secret and access.oidc-console-public-secret are only for Google, because nodes would publish "
                + "the secret to anyone: register Regatta as a public client, which needs none";
        Dictionary<(string, string, string), OidcOptions> seen = [];
        foreach (OidcOptions oidc in options.AllIssuers)
        {
            (string, string, string) key = (oidc.Issuer, oidc.ClientId, oidc.KeysFile);
            if (oidc is { Name: not "" } and ({ Issuer: "" } or { ClientId: "" }))
                yield return $"access.oidc-issuers must set both {oidc.Name}.issuer and {oidc.Name}.client-id";
            else if (oidc.KeysFile.Length == 0 && !OidcIssuerClient.IsSecure(oidc.Issuer))
                yield return $"{oidc.OptionName("issuer")} must be an https:// URL, not '{oidc.Issuer}'; "
                    + "http:// is only allowed for localhost";
            else if (!seen.TryAdd(key, oidc))
                yield return $"{oidc.OptionName("client-id")} must differ from {seen[key].OptionName("client-id")}: "
                    + "both have the same issuer";
        }
    }

    private static IEnumerable<string> ValidateKeyPair(string certificate, string key, CertificateFiles files)
    {
        if (files.Certificate.Length > 0 != files.Key.Length > 0)
            yield return files.Key.Length > 0
                ? $"{certificate} must be set together with {key}"
                : $"{key} must be set together with {certificate}";
    }

    /// <summary>Returns the kind of caller, and the option that requires its certificate, for each port that cannot verify it.</summary>
    private static IEnumerable<(string Callers, string Option)> FindPortsWithoutCa(NodeOptions options)
    {
        TlsOptions tls = options.Tls;
        if (tls.ApiFiles is { Certificate.Length: > 0, Authorities: "" } && tls.ApiClientAuth)
            yield return ("clients", "tls.client-auth");
        if (options.ServesFollowers && tls.ReplicationFiles is { Certificate.Length: > 0, Authorities: "" } && tls.ReplicationClientAuth)
            yield return ("follower sites", "replication.client-cert-auth");
    }

    private static IEnumerable<string> ValidateExposedPorts(NodeOptions options)
    {
        TlsOptions tls = options.Tls;
        bool isReplicationExposed = options.ServesFollowers && !options.ReplicationAddress!.IsLoopback;
        bool replicationRequiresTls = options.ServesFollowers && options.ReplicationAddress!.UsesTls;
        bool isRaftExposed =
            options.HasOtherNodes && HostPort.TrySplit(options.RaftAddress, out string? host, out _) && !HostPort.IsLoopback(host);
        (string Option, string Address, bool IsExposed, bool HasTls, bool RequiresTls)[] ports =
        [
            ("api.address", $"{options.ApiAddress}", !options.ApiAddress.IsLoopback, tls.ApiFiles.Certificate.Length > 0,
                options.ApiAddress.UsesTls),
            ("rest.address", $"{options.RestAddress}", !options.RestAddress.IsLoopback, tls.Files.Certificate.Length > 0,
                options.RestAddress.UsesTls),
            ("replication.address", $"{options.ReplicationAddress}", isReplicationExposed, tls.ReplicationFiles.Certificate.Length > 0,
                replicationRequiresTls),
            ("raft.address", options.RaftAddress, isRaftExposed, tls.Files.Certificate.Length > 0, false),
        ];
        foreach ((string option, string address, bool isExposed, bool hasTls, bool requiresTls) in ports)
        {
            if (requiresTls && !hasTls)
                yield return $"{option} {address} asks for TLS, and there is no certificate: set tls.cert and tls.key";
            else if (isExposed && !hasTls && !tls.IsInsecure)
                yield return $"{option} {address} can be reached from other machines, and has no TLS, "
                    + $"so anyone on that network could read and write all data: {TlsHint}";
        }
    }
}
