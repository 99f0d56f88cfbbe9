using System.Collections.Immutable;
using Regatta.Node.Options;
using Regatta.Storage.DataDirectory;

namespace Regatta.Cli.Settings;

/// <summary>A setting of Go Regatta that would have no effect here, and so stops the node. It never holds the value.</summary>
/// <param name="Source">The flag, the environment variable, or the file and key.</param>
/// <param name="Advice">What to do instead.</param>
internal sealed record UnsupportedGoSetting(string Source, string Advice);

/// <summary>Every setting that the commands <c>leader</c> and <c>follower</c> of Go Regatta 0.5.2 read.</summary>
internal static class GoRegattaSettings
{
    private const string UseAccessRules =
        "grant rights with `regatta access grant`; while the site follows Go Regatta, use a CA that signs only the allowed certificates";
    private const string UseDataDirectory = "use data-dir, with a new directory; Go Regatta's files cannot be read";
    private const string UseRaftTimes = "use raft.heartbeat-interval and raft.election-timeout";
    private const string UseChangelog = "use changelog.max-count, changelog.max-bytes or changelog.max-age";
    private const string NoGossip = "remove it; nodes find each other through raft.initial-members";
    private const string NotConfigurable = "remove it; there is nothing to configure";

    /// <summary>The settings that are options here, too.</summary>
    public static ImmutableArray<string> Supported { get; } =
    [
        "log-level", "api.address", "api.advertise-address", "api.cert-filename", "api.key-filename", "api.ca-filename",
        "api.client-cert-auth", "api.max-concurrent-connections", "api.max-concurrent-streams", "rest.address", "rest.read-timeout",
        "raft.address", "raft.node-id", "raft.initial-members", "memberlist.cluster-name", "memberlist.node-name",
        "storage.block-cache-size", "tables.enabled", "tables.token", "tables.names", "replication.enabled", "replication.address",
        "replication.cert-filename", "replication.key-filename", "replication.ca-filename", "replication.client-cert-auth",
        "replication.max-send-message-size-bytes", "replication.leader-address", "replication.poll-interval",
        "replication.reconcile-interval", "replication.max-recv-message-size-bytes", "replication.max-recovery-in-flight",
    ];

    /// <summary>The other settings, each with what to do instead.</summary>
    public static ImmutableSortedDictionary<string, string> Replacements { get; } = new Dictionary<string, string>
    {
        ["dev-mode"] = "use log-level and log-format",
        ["api.allowed-cn"] = UseAccessRules,
        ["api.allowed-hostname"] = UseAccessRules,
        ["api.stream-workers"] = NotConfigurable,
        ["raft.rtt"] = UseRaftTimes,
        ["raft.heartbeat-rtt"] = UseRaftTimes,
        ["raft.election-rtt"] = UseRaftTimes,
        ["raft.wal-dir"] = UseDataDirectory,
        ["raft.node-host-dir"] = UseDataDirectory,
        ["raft.state-machine-dir"] = UseDataDirectory,
        ["raft.snapshot-recovery-type"] = NotConfigurable,
        ["raft.listen-address"] = "give this address as raft.address; other nodes use the one in raft.initial-members",
        ["raft.snapshot-entries"] = "use raft.flush-interval",
        ["raft.compaction-overhead"] = UseChangelog + " for follower sites, and raft.retained-log-bytes within a site",
        ["raft.max-in-mem-log-size"] = "use raft.max-waiting-bytes",
        ["raft.max-recv-queue-size"] = NotConfigurable,
        ["raft.max-send-queue-size"] = NotConfigurable,
        ["raft.logdb"] = NotConfigurable,
        ["memberlist.address"] = NoGossip,
        ["memberlist.advertise-address"] = NoGossip,
        ["memberlist.members"] = NoGossip,
        ["storage.table-cache-size"] = "remove it; the size follows from the limit on open files (ulimit -n)",
        ["maintenance.enabled"] = "remove it; backups are always served, so protect them with tables.token or access rules",
        ["maintenance.token"] = "use tables.token, which also protects backups and restores",
        ["tables.delete"] = "run `regatta table delete`",
        ["replication.allowed-cn"] = UseAccessRules,
        ["replication.allowed-hostname"] = UseAccessRules,
        ["replication.log-cache-size"] = NotConfigurable,
        ["replication.keepalive-time"] = NotConfigurable,
        ["replication.keepalive-timeout"] = NotConfigurable,
        ["replication.insecure-skip-verify"] = "put the leader site's CA in replication.ca-filename; certificates are always verified",
        ["replication.server-name"] = "use that name in replication.leader-address, and map it with replication.connect-to",
        ["replication.lease-interval"] = NotConfigurable,
        ["replication.log-rpc-timeout"] = NotConfigurable,
        ["replication.snapshot-rpc-timeout"] = NotConfigurable,
        ["replication.max-snapshot-recv-bytes-per-second"] = "remove it; a follower site cannot limit the rate of a snapshot",
    }.ToImmutableSortedDictionary(StringComparer.Ordinal);

    public static IEnumerable<string> Names => Supported.Concat(Replacements.Keys);

    /// <summary>
    /// In Go Regatta, a port's CA file makes it require client certificates, even if its <c>client-cert-auth</c> is false. Here, that port
    /// would be open. A node with <c>tls.cert</c> was configured for Regatta, and means what it says.
    /// </summary>
    public static IEnumerable<UnsupportedGoSetting> FindOpenedPorts(NodeOptions options)
    {
        if (options.Tls.Files.Certificate.Length > 0)
            yield break;
        if (IsOpened(options.Tls.Api))
            yield return Describe("api");
        if (options.Role == NodeRole.Leader && IsOpened(options.Tls.Replication))
            yield return Describe("replication");

        static bool IsOpened(PortTlsOverrides port) => port is { ClientAuth: false, Files.Authorities.Length: > 0 };

        static UnsupportedGoSetting Describe(string port) => new(
            $"{port}.client-cert-auth=false with {port}.ca-filename",
            "set it to true, because Go Regatta requires certificates here; to make them optional, use tls.client-auth=false instead");
    }

    /// <summary>Returns one error that lists all the settings, each on its own line.</summary>
    public static string DescribeAll(IEnumerable<UnsupportedGoSetting> settings) =>
        "these settings of Go Regatta do not work here:"
        + string.Concat(settings.Select(static setting => $"\n  {setting.Source}: {setting.Advice}"));
}
