using Regatta.Protocol;
using Regatta.Security.Connections;
using Regatta.Server;
using Regatta.Storage.DataDirectory;

namespace Regatta.Node.Options;

/// <summary>Validates the constraints that involve several options. <see cref="OptionCatalog"/> checks each option's own range.</summary>
internal static class CrossOptionValidator
{
    // Overhead of a put besides key and value: field tags, lengths, the table's name.
    private const long RequestOverheadBytes = 1024;

    // The bytes that a result page with one record needs in addition to the key and value.
    private const long PageOverheadBytes = 256;

    public static IEnumerable<string> Validate(NodeOptions options)
    {
        if (options.DataDirectory.Length == 0)
            yield return "data-dir must be set: the directory for the node's data";
        if (options.MaxKeyBytes + options.MaxValueBytes + RequestOverheadBytes > options.MaxRequestBytes)
            yield return $"limits.max-request-bytes must be at least limits.max-key-bytes + limits.max-value-bytes + "
                + $"{RequestOverheadBytes}, which is {options.MaxKeyBytes + options.MaxValueBytes + RequestOverheadBytes}, "
                + "so that the largest key and value fit in a request";
        if (options.MaxKeyBytes + options.MaxValueBytes + PageOverheadBytes > options.PageBytes)
            yield return $"limits.page-bytes must be at least limits.max-key-bytes + limits.max-value-bytes + {PageOverheadBytes}, "
                + $"which is {options.MaxKeyBytes + options.MaxValueBytes + PageOverheadBytes}, "
                + "so that the largest key and value fit in a response";
        if (options.Groups.HeartbeatInterval * 2 >= options.Groups.ElectionTimeout)
            yield return $"raft.heartbeat-interval must be less than half of raft.election-timeout, "
                + $"which is {DurationText.Format(options.Groups.ElectionTimeout)}; otherwise healthy leaders would be replaced";
        foreach (string host in options.RestAllowedHosts.Where(static host => Uri.CheckHostName(host) == UriHostNameType.Unknown))
            yield return $"rest.allowed-hosts: '{host}' is not a host name; list each name without a scheme, a port or a wildcard";
        foreach (string host in options.ReleasesAllowedHosts.Where(static host => !OutboundHostFilter.IsValid(host)))
            yield return $"releases.allowed-hosts: '{host}' is not valid; use a name, *.DOMAIN, an address or a CIDR range, without a port";
        bool usesJoinToken = JoinOptionRules.UsesJoinToken(options);
        if (options.Role == NodeRole.Follower && options.ReplicationLeaderAddress.IsEmpty && !usesJoinToken)
            yield return "replication.leader-address must be set: the replication addresses of the leader site's nodes, "
                + "such as https://10.0.0.1:8444";
        if (options.Role == NodeRole.Leader && !options.ReplicationLeaderAddress.IsEmpty)
            yield return "replication.leader-address is for follower sites, but this node was started as a leader site; "
                + "start it with `regatta follower`, or remove the option";
        if (options.Role == NodeRole.Follower && !options.TablesNames.IsEmpty)
            yield return "tables.names is for leader sites; a follower site gets its tables from the leader site";
        // A node that uses a join token checks the security rules later: after it has received its certificate, but before it opens a port.
        IEnumerable<string> securityProblems = usesJoinToken ? [] : SecurityOptionsValidator.Validate(options);
        foreach (string problem in InitialMembersValidator.Validate(options).Concat(JoinOptionRules.Validate(options))
            .Concat(securityProblems))
            yield return problem;
        foreach (string problem in options.TablesNames.Select(TableName.Validate).OfType<string>())
            yield return "tables.names: " + problem;
    }
}
