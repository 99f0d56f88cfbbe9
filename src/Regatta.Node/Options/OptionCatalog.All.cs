using System.Collections.Frozen;
using System.Collections.Immutable;
using Regatta.Backups;
using Regatta.Security;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

public static partial class OptionCatalog
{
    private static readonly TimeSpan Millisecond = TimeSpan.FromMilliseconds(1);

    /// <summary>All options, in the order of the documentation.</summary>
    public static ImmutableArray<OptionDefinition> All { get; } =
    [
        Option("data-dir", OptionKinds.Path, o => o.DataDirectory, (o, v) => o with { DataDirectory = v },
            "Directory where the node stores its data. Required."),
        Option("log-level", OptionKinds.Level, o => o.LogLevel, (o, v) => o with { LogLevel = v },
            "Minimum level of messages to log: DEBUG, INFO, WARN or ERROR."),
        Option("log-format", OptionKinds.Text, static o => o.LogsJson ? "json" : "text", (o, v) => o with { LogsJson = v == "json" },
            "Log format: text (human-readable) or json (one object per line, including the trace ID).",
            static value => value is "text" or "json" ? null : $"must be text or json, not \"{value}\""),
        Option("telemetry.endpoint", OptionKinds.OptionalUrl, o => o.TelemetryEndpoint, (o, v) => o with { TelemetryEndpoint = v },
            "URL of an OpenTelemetry collector to send traces and metrics to (OTLP over HTTP), such as http://127.0.0.1:4318. If empty, "
                + "nothing is sent."),
        RangedOption("telemetry.trace-percent", OptionKinds.Number, o => o.TracePercent, (o, v) => o with { TracePercent = v },
            0, 100,
            "Percentage of requests to trace when the client makes no sampling decision. Traces started by a client are always continued.",
            "percent"),
        new OptionDefinition<string>("site-name", OptionKinds.Text, o => o.ClusterName, (o, v) => o with { ClusterName = v },
            "Name of the site. Use the same name on all of its nodes.", check: ValidateName) { Alias = "memberlist.cluster-name" },
        new OptionDefinition<string>("node-name", OptionKinds.Text, o => o.NodeName, (o, v) => o with { NodeName = v },
            "Name of the node in `regatta node list`. Defaults to \"node-\" followed by the node ID.", check: ValidateName)
        { Alias = "memberlist.node-name" },
        .. DefineTls(), .. DefineJoin(), .. DefineNetwork(), .. DefineRaft(), .. DefineTables(), .. DefineEtcd(), .. DefineBackups(),
        .. DefineLimits(), .. DefineRaftLog(), .. DefineStorage(),
    ];

    // Must be declared after the All property, because static initializers run in textual order.
    private static readonly FrozenDictionary<string, OptionDefinition> ByName = All
        .SelectMany(option => option.Names, (option, name) => KeyValuePair.Create(name, option)).ToFrozenDictionary(StringComparer.Ordinal);

    private static OptionDefinition[] DefineTls() =>
    [
        FileOption("tls.cert", t => t.Files, (t, f) => t with { Files = f }, f => f.Certificate, (f, v) => f with { Certificate = v },
            "The node's certificate, followed by any intermediates (PEM). Enables TLS on all ports. It must be valid for the node's host "
                + "in raft.initial-members and for any names that clients use. Files are reloaded when they change."),
        FileOption("tls.key", t => t.Files, (t, f) => t with { Files = f }, f => f.Key, (f, v) => f with { Key = v },
            "Private key for tls.cert (unencrypted PEM)."),
        FileOption("tls.ca", t => t.Files, (t, f) => t with { Files = f }, f => f.Authorities, (f, v) => f with { Authorities = v },
            "CA certificates used to verify clients, follower sites and the other nodes in this site (PEM)."),
        Option("tls.client-auth", OptionKinds.Flag, o => o.Tls.ClientAuth, (o, v) => o with { Tls = o.Tls with { ClientAuth = v } },
            "Require clients and follower sites to present a certificate signed by tls.ca. Nodes in the same site always need one."),
        Option("access.require-admin-cert", OptionKinds.Flag, o => o.AccessChangesRequireCertificate,
            (o, v) => o with { AccessChangesRequireCertificate = v },
            "Require an administrator's client certificate, instead of a token, to change access, sites or witnesses, and to promote a "
                + "site. Set it on every node of the sites that can lead."),
        Option("insecure", OptionKinds.Flag, o => o.Tls.IsInsecure, (o, v) => o with { Tls = o.Tls with { IsInsecure = v } },
            "Allow listening without TLS on addresses that other machines can reach. Anyone who can connect can read and write all data."),
        FileOption("api.cert-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Certificate, (f, v) =>
            f with { Certificate = v },
            "Certificate for api.address. Defaults to tls.cert."),
        FileOption("api.key-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Key, (f, v) =>
            f with { Key = v },
            "Private key for api.cert-filename."),
        FileOption("api.ca-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Authorities, (f, v) =>
            f with { Authorities = v },
            "CA certificates used to verify clients. Defaults to tls.ca."),
        Option("api.client-cert-auth", OptionKinds.OptionalFlag, o => o.Tls.Api.ClientAuth, (o, v) =>
            o with { Tls = o.Tls with { Api = o.Tls.Api with { ClientAuth = v } } },
            "Require clients to present a certificate. Defaults to tls.client-auth."),
        FileOption("replication.cert-filename", t => t.Replication.Files,
            (t, f) => t with { Replication = t.Replication with { Files = f } }, f => f.Certificate, (f, v) => f with { Certificate = v },
            "Certificate for replication.address. A follower site presents it to the leader site. Defaults to tls.cert."),
        FileOption("replication.key-filename", t => t.Replication.Files,
            (t, f) => t with { Replication = t.Replication with { Files = f } }, f => f.Key, (f, v) => f with { Key = v },
            "Private key for replication.cert-filename."),
        FileOption("replication.ca-filename", t => t.Replication.Files, (t, f) => t with { Replication = t.Replication with { Files = f } },
            f => f.Authorities, (f, v) => f with { Authorities = v },
            "CA certificates used to verify follower sites or, at a follower site, the leader site. Defaults to tls.ca."),
        Option(
            "replication.client-cert-auth", OptionKinds.OptionalFlag, o => o.Tls.Replication.ClientAuth,
            (o, v) => o with { Tls = o.Tls with { Replication = o.Tls.Replication with { ClientAuth = v } } },
            "Require follower sites to present a certificate. Defaults to tls.client-auth."),
        Option("rest.client-cert-auth", OptionKinds.Flag, o => o.Tls.RestClientAuth, (o, v) =>
            o with { Tls = o.Tls with { RestClientAuth = v } },
            "Require clients of rest.address to present a certificate signed by tls.ca."),
        .. DefineSignIn(),
        Option("audit.file", OptionKinds.Path, o => o.AuditFile, (o, v) => o with { AuditFile = v },
            "Path to the audit log, which records administrative and denied requests as JSON lines, without keys or values. The file is "
                + "rotated to FILE.1 at 64 MiB. If not set, audit logging is disabled."),
        Option("audit.writes", OptionKinds.Flag, o => o.AuditWrites, (o, v) => o with { AuditWrites = v },
            "Also record puts, deletes and transactions in the audit log."),
        Option("releases.allowed-hosts", OptionKinds.List, o => o.ReleasesAllowedHosts, (o, v) => o with { ReleasesAllowedHosts = v },
            "Hosts that the checks and webhooks of release plans may call: names, *.DOMAIN, IP addresses, CIDR ranges, or * for "
                + "all but link-local addresses. If not set, only public addresses."),
        Option("webhook.secrets-dir", OptionKinds.Path, o => o.WebhookSecretsDir, (o, v) => o with { WebhookSecretsDir = v },
            "Directory with the secrets that sign the webhooks of release plans: one file per table, named after it. "
                + "Changes to the files need no restart."),
    ];

    private static OptionDefinition[] DefineJoin() =>
    [
        new OptionDefinition<string>("join", OptionKinds.Text, o => o.Join.Token, (o, v) => o with { Join = o.Join with { Token = v } },
            "Join token from `regatta site invite`, which gives the node its site's name, its upstream and its certificate. Only needed "
                + "on first start. Follower sites only.",
            secret: true),
        Option("join-file", OptionKinds.Path, o => o.Join.TokenFile, (o, v) => o with { Join = o.Join with { TokenFile = v } },
            "File containing the join token. You can delete it once the node has joined."),
        Option("tls.join-ca", OptionKinds.Path, o => o.Join.Authorities, (o, v) => o with { Join = o.Join with { Authorities = v } },
            "CA certificates of sites that join with a token (PEM). They are trusted only between sites, never for clients."),
        Option("tls.join-ca-key", OptionKinds.Path, o => o.Join.AuthorityKey, (o, v) => o with { Join = o.Join with { AuthorityKey = v } },
            "Private key for the first certificate in tls.join-ca (unencrypted PEM). Set it at the leader site and at sites that may be "
                + "promoted, so that they can issue and renew certificates."),
        RangedOption("tls.join-lifetime", OptionKinds.Duration, o => o.Join.CertificateLifetime, (o, v) =>
            o with { Join = o.Join with { CertificateLifetime = v } },
            TimeSpan.FromSeconds(5), TimeSpan.FromDays(3650),
            "Lifetime of the certificates that this node issues. Joined nodes renew theirs at least once an hour."),
    ];

    private static OptionDefinition[] DefineNetwork() =>
    [
        Option("api.address", OptionKinds.Address, o => o.ApiAddress, (o, v) => o with { ApiAddress = v },
            "Address to listen on for client traffic (gRPC). TLS is required if other machines can reach it (see tls.cert)."),
        Option("api.advertise-address", OptionKinds.Text, o => o.ApiAdvertiseAddress, (o, v) => o with { ApiAdvertiseAddress = v },
            "URL to advertise to clients in MemberList. Defaults to api.address. If that listens on all interfaces, the node's host from "
                + "raft.initial-members is used."),
        RangedOption("api.max-concurrent-connections", OptionKinds.Number, o => o.ApiMaxConcurrentConnections, (o, v) =>
            o with { ApiMaxConcurrentConnections = v },
            0, 1_000_000,
            "Maximum number of connections, counted separately for clients (gRPC and HTTP together) and follower sites. At the limit, a "
                + "new connection replaces an idle one, or its calls are refused. If 0, memory sets the limit. The limit of open files "
                + "always caps it; --print-config shows the result.",
            "connections"),
        RangedOption("api.max-concurrent-streams", OptionKinds.Number, o => o.ApiMaxConcurrentStreams, (o, v) =>
            o with { ApiMaxConcurrentStreams = v },
            1, 1_000_000,
            "Maximum number of concurrent requests per connection. The limit is lower on nodes with little memory. Clients queue any "
                + "additional requests.", "calls"),
        RangedOption("api.default-deadline", OptionKinds.Duration, o => o.ApiDefaultDeadline, (o, v) => o with { ApiDefaultDeadline = v },
            Millisecond, TimeSpan.FromHours(1), "Deadline for requests that do not set their own. Streams and counts can take longer."),
        RangedOption("api.stall-timeout", OptionKinds.Duration, o => o.ApiStallTimeout, (o, v) => o with { ApiStallTimeout = v },
            Millisecond, TimeSpan.FromDays(1),
            "How long IterateRange, RangeStream and Snapshot.Stream wait for the client to read a message before cancelling the call."),
        RangedOption("api.progress-interval", OptionKinds.Duration, o => o.ApiProgressInterval,
            (o, v) => o with { ApiProgressInterval = v }, TimeSpan.FromMilliseconds(100), TimeSpan.FromDays(1),
            "Interval between progress notifications for watches that request them, in both regatta.v1 and the etcd API."),
        Option("rest.address", OptionKinds.Address, o => o.RestAddress, (o, v) => o with { RestAddress = v },
            "Address to listen on for the web console, /healthz, /readyz, /metrics and the HTTP API. Uses HTTPS if tls.cert is set, and "
                + "HTTP otherwise."),
        Option("rest.allowed-hosts", OptionKinds.List, o => o.RestAllowedHosts, (o, v) => o with { RestAllowedHosts = v },
            "Host names by which clients and proxies may call the APIs at rest.address, besides localhost and IP addresses. If not set, "
                + "other names are refused only on loopback connections without TLS."),
        RangedOption("rest.read-timeout", OptionKinds.Duration, o => o.RestReadTimeout, (o, v) => o with { RestReadTimeout = v },
            Millisecond, TimeSpan.FromHours(1), "Timeout for receiving the headers of an HTTP request."),
        Option("replication.enabled", OptionKinds.Flag, o => o.ReplicationEnabled, (o, v) => o with { ReplicationEnabled = v },
            "Accept connections from other sites."),
        Option("replication.address", OptionKinds.OptionalAddress, o => o.ReplicationAddress, (o, v) => o with { ReplicationAddress = v },
            "Address to listen on for other sites, which pull changes and forward writes (gRPC). Anyone allowed to connect can read and "
                + "write every table. At a follower site there is no default, and you must set this for a relay or a promotion."),
        Option("replication.advertise-address", OptionKinds.OptionalUrl, o => o.ReplicationAdvertiseAddress, (o, v) =>
            o with { ReplicationAdvertiseAddress = v },
            "URL to advertise to other sites, as https://HOST:PORT or http://HOST:PORT. They use it to find this node when the leader site "
                + "changes. Defaults to replication.address. If that listens on all interfaces, the node's host from raft.initial-members "
                + "is used."),
        Option("replication.connect-to", OptionKinds.ConnectToOverrides, o => o.ReplicationConnectTo, (o, v) =>
            o with { ReplicationConnectTo = v },
            "Reach nodes of other sites through a tunnel or a forwarded port, as HOST:PORT=HOST:PORT,... For the replication address on "
                + "the left, this node dials the address on the right. Certificates are still checked against the host on the left."),
        RangedOption("replication.max-send-message-size-bytes", OptionKinds.Bytes, o => o.ReplicationMessageBytes, (o, v) =>
            o with { ReplicationMessageBytes = v },
            64 << 10, 64 << 20,
            "Approximate maximum size of a replication message sent to a follower site. This is also how much memory a slow follower can "
                + "tie up. A larger revision is sent in a message of its own."),
        RangedOption("replication.max-snapshots", OptionKinds.Number, o => o.ReplicationMaxSnapshots, (o, v) =>
            o with { ReplicationMaxSnapshots = v },
            1, 10_000,
            "Maximum number of concurrent Snapshot.Stream and Maintenance.Backup calls. Each holds a RocksDB snapshot open.", "snapshots"),
        Option("replication.leader-address", OptionKinds.Urls, o => o.ReplicationLeaderAddress, (o, v) =>
            o with { ReplicationLeaderAddress = v },
            "Comma-separated replication addresses of the nodes of the leader site or of relays, as https://HOST:PORT or "
                + "http://HOST:PORT. Sites are preferred in this order, and the nodes of one site share the load. Follower sites only."),
        RangedOption("replication.max-recv-message-size-bytes", OptionKinds.Bytes, o => o.ReplicationMaxReceiveBytes, (o, v) =>
            o with { ReplicationMaxReceiveBytes = v },
            4 << 20, 1L << 30,
            "Maximum size of a message from the leader site. At a larger revision, the table catches up from a snapshot. Follower sites "
                + "only."),
        RangedOption("replication.max-recovery-in-flight", OptionKinds.Number, o => o.ReplicationMaxRecoveries, (o, v) =>
            o with { ReplicationMaxRecoveries = v },
            1, 100, "Maximum number of table snapshots this node fetches at once. Follower sites only.", "tables"),
        RangedOption("replication.poll-interval", OptionKinds.Duration, o => o.ReplicationPollInterval, (o, v) =>
            o with { ReplicationPollInterval = v },
            Millisecond, TimeSpan.FromHours(1),
            "How often to poll for changes. Forwarded writes can take this long. Only used when following a Go Regatta leader site."),
        RangedOption("replication.probe-interval", OptionKinds.Duration, o => o.ReplicationProbeInterval, (o, v) =>
            o with { ReplicationProbeInterval = v },
            TimeSpan.FromMilliseconds(10), TimeSpan.FromHours(1),
            "How often the node updates its freshness watermarks. Reported staleness exceeds actual staleness by about this much. A leader "
                + "site with more than 200 tables waits up to five times as long, unless a read or a follower site requests an update. "
                + "A follower node without reads, changes or followers for 30 seconds slows down to one update a second."),
        RangedOption("replication.start-wait", OptionKinds.Duration, o => o.PromotionCheckTimeout,
            (o, v) => o with { PromotionCheckTimeout = v }, TimeSpan.FromMilliseconds(100), TimeSpan.FromDays(365),
            "When the whole leader site starts, it asks the trusted sites whether one of them was promoted, or has newer data. It holds "
                + "writes and global reads until they have answered, or have called if they have no address, but at most this long."),
        RangedOption("replication.reconcile-interval", OptionKinds.Duration, o => o.ReplicationReconcileInterval, (o, v) =>
            o with { ReplicationReconcileInterval = v },
            Millisecond, TimeSpan.FromDays(1),
            "How often to poll for the list of tables. Only used when following a Go Regatta leader site."),
    ];

    private static OptionDefinition[] DefineRaft() =>
    [
        RangedOption("raft.node-id", OptionKinds.Number, o => o.RaftNodeId, (o, v) => o with { RaftNodeId = v },
            1, 63, "ID of the node within its site. It is stored in the data directory and cannot be changed."),
        Option("raft.initial-members", OptionKinds.Members, o => o.RaftInitialMembers, (o, v) => o with { RaftInitialMembers = v },
            "The site's 1, 3 or 5 nodes, including this one, as ID=HOST:PORT,... Use the same list on every node. This sets the membership "
                + "on first start. To change it later, use `regatta node`."),
        Option("raft.join", OptionKinds.Flag, o => o.RaftJoin, (o, v) => o with { RaftJoin = v },
            "Join an existing site after running `regatta node add` there. List the site's current nodes and this one in "
                + "raft.initial-members."),
        Option("raft.address", OptionKinds.Text, o => o.RaftAddress, (o, v) => o with { RaftAddress = v },
            "Address to listen on for the other nodes in the site (ADDRESS:PORT). A single-node site starts listening when you add a "
                + "second node.",
            value => HostPort.IsListenable(value) ? null : $"must be ADDRESS:PORT with a numeric address or localhost, not \"{value}\""),
        RangedOption("raft.rate-limit-bytes", OptionKinds.Bytes, o => o.RaftSnapshotBytesPerSecond, (o, v) =>
            o with { RaftSnapshotBytesPerSecond = v },
            0, TiB, "Maximum rate at which this node sends snapshots, in bytes per second. Set to 0 for no limit."),
        Option("raft.trace-dir", OptionKinds.Path, o => o.RaftTraceDirectory, (o, v) => o with { RaftTraceDirectory = v },
            "Directory to write traces of all Raft groups to. For testing only: tracing is slow, and the files grow without limit. If "
                + "empty, tracing is disabled."),
        .. DefineRaftGroups(),
    ];

    private static OptionDefinition[] DefineTables() =>
    [
        Option("tables.enabled", OptionKinds.Flag, o => o.TablesEnabled, (o, v) => o with { TablesEnabled = v },
            "Serve the Tables API."),
        SecretOption("tables.token", o => o.TablesToken, (o, v) => o with { TablesToken = v },
            "Bearer token required for the Tables API, maintenance.v1 and Site.Adopt. It does not protect data, and access rules replace "
                + "it once you add any. If not set, no token is required."),
        Option("tables.names", OptionKinds.List, o => o.TablesNames, (o, v) => o with { TablesNames = v },
            "Comma-separated list of tables to create at startup if they do not exist."),
        RangedOption("changelog.max-bytes", OptionKinds.Bytes, o => o.ChangelogMaxBytes, (o, v) => o with { ChangelogMaxBytes = v },
            0, 1L << 50, "Maximum size of a table's changelog in bytes. The oldest changes are deleted first. Set to 0 for no limit."),
        RangedOption("changelog.max-count", OptionKinds.Number, o => o.ChangelogMaxCount, (o, v) => o with { ChangelogMaxCount = v },
            0, 1L << 50, "Maximum number of revisions in a table's changelog. Set to 0 for no limit.", "revisions"),
        RangedOption("changelog.max-age", OptionKinds.Duration, o => o.ChangelogMaxAge, (o, v) => o with { ChangelogMaxAge = v },
            TimeSpan.Zero, TimeSpan.FromDays(3650), "Maximum age of changes in a table's changelog. Set to 0s for no limit."),
    ];

    private static OptionDefinition[] DefineEtcd() =>
    [
        Option("etcd.listen", OptionKinds.Ports, o => o.Etcd.Ports, (o, v) => o with { Etcd = o.Etcd with { Ports = v } },
            "Ports to serve the etcd API on, as PORT=TABLE,... (for example, 2379=default). Each port presents one table as an entire etcd "
                + "cluster, using the same interface and TLS settings as api.address. A leader site creates any missing tables at "
                + "startup."),
        Option("etcd.reads", OptionKinds.Text, o => o.Etcd.UsesSiteLocalReads ? "site" : "global", (o, v) =>
            o with { Etcd = o.Etcd with { UsesSiteLocalReads = v == "site" } },
            "What etcd clients read unless they request a serializable read: global (everything the leader site has committed) or site "
                + "(this site's copy, which can be stale even at a leader site, if that is cut off and has been replaced).",
            ValidateGlobalOrSite),
        Option("etcd.has-leader", OptionKinds.Text, o => o.Etcd.RequireLeaderIncludesLeaderSite ? "global" : "site", (o, v) =>
            o with { Etcd = o.Etcd with { RequireLeaderIncludesLeaderSite = v == "global" } },
            "What the hasleader metadata from etcd clients requires: site (the table has a leader in this site) or global (the table is "
                + "also no more than 10 seconds stale). Follower sites only.",
            ValidateGlobalOrSite),
        RangedOption("etcd.max-txn-ops", OptionKinds.Number, o => o.Etcd.MaxTxnOperations, (o, v) =>
            o with { Etcd = o.Etcd with { MaxTxnOperations = v } },
            1, 10_000, "Maximum number of comparisons in an etcd transaction, and of operations in each branch.",
            "operations"),
        RangedOption("etcd.max-key-bytes", OptionKinds.Bytes, o => o.Etcd.MaxKeyBytes, (o, v) =>
            o with { Etcd = o.Etcd with { MaxKeyBytes = v } },
            1, 64 << 20,
            "Maximum key length for tables listed in etcd.listen, across all APIs. Ignored if limits.max-key-bytes is larger."),
    ];

    // Other sites refuse the reports of a name that is not safe to show. Commands take lists of names, and patterns.
    private static string? ValidateName(string name) => UntrustedText.IsSafeName(name) && !name.AsSpan().ContainsAny(',', '*')
        ? null
        : $"must have at most {UntrustedText.MaxNameLength} characters, without commas, *, invisible characters or repeated spaces";

    private static string? ValidateGlobalOrSite(string value) =>
        value is "global" or "site" ? null : $"must be global or site, not \"{value}\"";

    private static OptionDefinition[] DefineBackups() =>
    [
        Option("backup.storage", OptionKinds.Path, o => o.Backup.Storage, (o, v) => o with { Backup = o.Backup with { Storage = v } },
            "Directory or s3://BUCKET/PREFIX for scheduled backups of all tables. If several nodes in a site share a location, only one of "
                + "them takes each backup. If not set, scheduled backups are disabled.",
            static value => value.Length == 0 ? null : BackupStorageFactory.ValidateLocation(value)),
        Option("backup.encryption-key-file", OptionKinds.Path, o => o.Backup.EncryptionKeyFile,
            (o, v) => o with { Backup = o.Backup with { EncryptionKeyFile = v } },
            "File containing the key that encrypts and authenticates scheduled backups (32 random bytes, base64-encoded). All backups in a "
                + "location must use the same key. If not set, backups are not encrypted."),
        RangedOption(
            "backup.interval", OptionKinds.Duration, o => o.Backup.Interval, (o, v) => o with { Backup = o.Backup with { Interval = v } },
            TimeSpan.FromSeconds(1), TimeSpan.FromDays(365), "Time between scheduled backups."),
        RangedOption("backup.keep", OptionKinds.Number, o => o.Backup.Keep, (o, v) => o with { Backup = o.Backup with { Keep = v } },
            0, 1_000_000,
            "Number of backups to keep in backup.storage. Those with the oldest data are deleted after each scheduled backup. Set to 0 to "
                + "keep all backups.",
            "backups"),
    ];

    private static OptionDefinition[] DefineLimits() =>
    [
        RangedOption("limits.max-key-bytes", OptionKinds.Bytes, o => o.MaxKeyBytes, (o, v) => o with { MaxKeyBytes = v },
            1, 64 << 10, "Maximum length of a key or range end."),
        RangedOption("limits.max-value-bytes", OptionKinds.Bytes, o => o.MaxValueBytes, (o, v) => o with { MaxValueBytes = v },
            0, 64 << 20, "Maximum length of a value."),
        RangedOption("limits.max-request-bytes", OptionKinds.Bytes, o => o.MaxRequestBytes, (o, v) => o with { MaxRequestBytes = v },
            64 << 10, 256 << 20, "Maximum size of a request, after decompression."),
        RangedOption("limits.page-bytes", OptionKinds.Bytes, o => o.PageBytes, (o, v) => o with { PageBytes = v },
            4 << 10, 256 << 20, "Maximum total size of the keys and values in one response. Most gRPC clients accept up to 4 MiB."),
        RangedOption("limits.max-txn-operations", OptionKinds.Number, o => o.MaxTxnOperations, (o, v) => o with { MaxTxnOperations = v },
            1, 1_000_000, "Maximum number of comparisons in a transaction, and of operations in each branch.", "operations"),
        RangedOption("limits.max-iterations", OptionKinds.Number, o => o.MaxOpenIterations, (o, v) => o with { MaxOpenIterations = v },
            1, 100_000, "Maximum number of IterateRange and RangeStream calls that are served at once, each with a RocksDB snapshot. "
                + "Others wait their turn. A node with little memory serves fewer.", "calls"),
        RangedOption("limits.max-tables", OptionKinds.Number,
            o => o.OpenFiles.ConfiguredMaxTables, (o, v) => o with { OpenFiles = o.OpenFiles with { ConfiguredMaxTables = (int)v } },
            0, 1_000_000,
            "Maximum number of tables on this node. If 0, allows about one table for every 21 files the process can open. You can go up to "
                + "one for every 9, but reads then have to reopen files often, so it is better to raise ulimit -n. "
                + "If 0, memory limits the number too: 192 tables in a container of 192 MiB, and 1,440 in one of 1 GiB.",
            "tables"),
        RangedOption("limits.max-watches", OptionKinds.Number, o => o.MaxWatches, (o, v) => o with { MaxWatches = v },
            1, 1_000_000,
            "Maximum number of concurrent watches on this node. A watch with a slow client uses up to 16 KiB of memory, or a few hundred "
                + "KiB if it requests previous values. The default is lower on a node with little memory: 4,608 in 192 MiB.",
            "watches"),
        RangedOption("limits.max-call-bytes", OptionKinds.Bytes, o => o.MaxCallBytes, (o, v) => o with { MaxCallBytes = v },
            0, TiB,
            "Memory budget for all in-flight requests and their messages. When it runs out, the node closes the connection that has been "
                + "using the most for over a second. If 0, the budget is one eighth of the memory available to the process, up to 1 GiB."),
    ];

    private static OptionDefinition<T> Option<T>(
        string name, OptionKind<T> kind, Func<NodeOptions, T> get, Func<NodeOptions, T, NodeOptions> with, string description,
        Func<T, string?>? check = null) => new(name, kind, get, with, description, check: check);

    private static OptionDefinition<string> FileOption(
        string name, Func<TlsOptions, CertificateFiles> files, Func<TlsOptions, CertificateFiles, TlsOptions> withFiles,
        Func<CertificateFiles, string> get, Func<CertificateFiles, string, CertificateFiles> with, string description) =>
        new(name, OptionKinds.Path, o => get(files(o.Tls)), (o, v) => o with { Tls = withFiles(o.Tls, with(files(o.Tls), v)) },
            description);

    private static OptionDefinition<T> RangedOption<T>(
        string name, OptionKind<T> kind, Func<NodeOptions, T> get, Func<NodeOptions, T, NodeOptions> with, T min, T max, string description,
        string unit = "") => new(name, kind, get, with, description, unit, min, max);

    private static OptionDefinition<string> SecretOption(
        string name, Func<NodeOptions, string> get, Func<NodeOptions, string, NodeOptions> with, string description) =>
        new(name, OptionKinds.Text, get, with, description, secret: true, check: ValidateSecret);

    // The token must be printable ASCII, because clients send it in an HTTP header.
    private static string? ValidateSecret(string value) =>
        value.Any(character => character is < ' ' or > '~') ? "must be printable ASCII text, or no client could send it" : null;
}
