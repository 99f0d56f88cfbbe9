using Regatta.Security;
using Regatta.Server.Membership.Joining;
using Regatta.Storage.DataDirectory;

namespace Regatta.Node.Options;

/// <summary>Validates the options of a node that starts with a join token, and adds the settings that it receives.</summary>
internal static class JoinOptionRules
{
    /// <summary>Whether the node has a join token or has redeemed one. It then gets its upstream and certificates at startup.</summary>
    public static bool UsesJoinToken(NodeOptions options) => options.Join.HasToken || JoinCredentialFiles.Exist(options.DataDirectory);

    public static IEnumerable<string> Validate(NodeOptions options)
    {
        if (options.Join.HasToken && options.Role == NodeRole.Leader)
            yield return "a join token is for follower sites: start the node with `regatta follower`";
        if (options.Join is { Token.Length: > 0, TokenFile.Length: > 0 })
            yield return "set either join or join-file, not both";
        if (options.Join is { AuthorityKey.Length: > 0, Authorities: "" })
            yield return "tls.join-ca must be set together with tls.join-ca-key";
        if (UsesJoinToken(options) && (options.Join.Authorities.Length > 0 || options.Tls.Replication.Files != new CertificateFiles()))
            yield return "a node that joins with a token gets its certificates for other sites from the leader site: remove tls.join-ca, "
                + "tls.join-ca-key and replication.*-filename";
        else if (options.Join.Authorities.Length > 0 && options.Tls.ReplicationFiles is { Certificate: "" } or { Authorities: "" })
            yield return "tls.cert and tls.ca must be set together with tls.join-ca";
    }

    /// <summary>A configured upstream address or client-facing certificate takes precedence over what the node received.</summary>
    public static NodeOptions Apply(NodeOptions options, JoinCredentialFiles joined) => options with
    {
        ClusterName = joined.Token.Site,
        ReplicationLeaderAddress = options.ReplicationLeaderAddress.IsEmpty
            ? [.. joined.UpstreamAddresses]
            : options.ReplicationLeaderAddress,
        Tls = !joined.UsesTls ? options.Tls : options.Tls with
        {
            Files = TlsOptions.Merge(options.Tls.Files, joined.SiteCertificates with { Authorities = joined.ClientCaFile }),
            Joined = joined.SiteCertificates,
        },
    };
}
