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
        Option("data-dir", OptionKinds.Text, o => o.DataDirectory, (o, v) => o with { DataDirectory = v },
            "Data directory of the node. Required."),
        Option("log-level", OptionKinds.Level, o => o.LogLevel, (o, v) => o with { LogLevel = v },
            "Log messages of this level and above: DEBUG, INFO, WARN or ERROR."),
        Option("log-format", OptionKinds.Text, static o => o.LogsJson ? "json" : "text", (o, v) => o with { LogsJson = v == "json" },
            "Format of the log: text for people, or json, an object a line with the id of the trace.",
            static value => value is "text" or "json" ? null : $"must be text or json, not \"{value}\""),
        Option("telemetry.endpoint", OptionKinds.OptionalUrl, o => o.TelemetryEndpoint, (o, v) => o with { TelemetryEndpoint = v },
            "URL of an OpenTelemetry collector (OTLP over HTTP), such as http://127.0.0.1:4318. It gets traces and metrics. "
                + "When empty: none."),
        Ranged("telemetry.trace-percent", OptionKinds.Number, o => o.TracePercent, (o, v) => o with { TracePercent = v },
            0, 100,
            "Percentage of calls to trace, of those for which the client has not decided. "
                + "A trace that the client has begun goes on in any case.",
            "percent"),
        Option("memberlist.cluster-name", OptionKinds.Text, o => o.ClusterName, (o, v) => o with { ClusterName = v },
            "Name of the site, the same on all its nodes. MemberList and the trailer regatta-site of every read return it."),
        Option("memberlist.node-name", OptionKinds.Text, o => o.NodeName, (o, v) => o with { NodeName = v },
            "Name of the node in MemberList. When empty: \"node-\" and the node id."),
        .. Tls(), .. Network(), .. Raft(), .. Tables(), .. Etcd(), .. Backups(), .. Limits(), .. Log(), .. Storage(),
    ];

    // Must follow All: initializers run in textual order.
    private static readonly FrozenDictionary<string, OptionDefinition> ByName = All.ToFrozenDictionary(
        option => option.Name, StringComparer.Ordinal);

    private static OptionDefinition[] Tls() =>
    [
        File("tls.cert", t => t.Files, (t, f) => t with { Files = f }, f => f.Certificate, (f, v) => f with { Certificate = v },
            "Certificate of the node (PEM), followed by intermediate ones. With it all ports have TLS. Files that change are read again. "
                + "It must be for the node's host in raft.initial-members and for the names that clients use."),
        File("tls.key", t => t.Files, (t, f) => t with { Files = f }, f => f.Key, (f, v) => f with { Key = v },
            "Private key of tls.cert (PEM, not encrypted)."),
        File("tls.ca", t => t.Files, (t, f) => t with { Files = f }, f => f.Authorities, (f, v) => f with { Authorities = v },
            "CA certificates that sign the certificates of clients, follower sites and the site's other nodes (PEM)."),
        Option("tls.client-auth", OptionKinds.Flag, o => o.Tls.ClientAuth, (o, v) => o with { Tls = o.Tls with { ClientAuth = v } },
            "Refuse clients and follower sites without a certificate signed by tls.ca. Other nodes of the site always need one."),
        Option("insecure", OptionKinds.Flag, o => o.Tls.IsInsecure, (o, v) => o with { Tls = o.Tls with { IsInsecure = v } },
            "Allow ports without TLS that other machines can reach: everybody there can read and write all data."),
        File("api.cert-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Certificate, (f, v) =>
            f with { Certificate = v },
            "Certificate of api.address. When empty: tls.cert."),
        File("api.key-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Key, (f, v) =>
            f with { Key = v },
            "Private key of api.cert-filename."),
        File("api.ca-filename", t => t.Api.Files, (t, f) => t with { Api = t.Api with { Files = f } }, f => f.Authorities, (f, v) =>
            f with { Authorities = v },
            "CA certificates for clients. When empty: tls.ca."),
        Option("api.client-cert-auth", OptionKinds.OptionalFlag, o => o.Tls.Api.ClientAuth, (o, v) =>
            o with { Tls = o.Tls with { Api = o.Tls.Api with { ClientAuth = v } } },
            "Refuse clients without a certificate. When empty: tls.client-auth."),
        File("replication.cert-filename", t => t.Replication.Files, (t, f) => t with { Replication = t.Replication with { Files = f } },
            f => f.Certificate, (f, v) => f with { Certificate = v },
            "Certificate of replication.address; on a follower site the one to send to the leader site. When empty: tls.cert."),
        File("replication.key-filename", t => t.Replication.Files, (t, f) => t with { Replication = t.Replication with { Files = f } },
            f => f.Key, (f, v) => f with { Key = v },
            "Private key of replication.cert-filename."),
        File("replication.ca-filename", t => t.Replication.Files, (t, f) => t with { Replication = t.Replication with { Files = f } },
            f => f.Authorities, (f, v) => f with { Authorities = v },
            "CA certificates for follower sites; on a follower site those for the leader site. When empty: tls.ca."),
        Option(
            "replication.client-cert-auth", OptionKinds.OptionalFlag, o => o.Tls.Replication.ClientAuth,
            (o, v) => o with { Tls = o.Tls with { Replication = o.Tls.Replication with { ClientAuth = v } } },
            "Refuse follower sites without a certificate. When empty: tls.client-auth."),
        Option("rest.client-cert-auth", OptionKinds.Flag, o => o.Tls.RestClientAuth, (o, v) =>
            o with { Tls = o.Tls with { RestClientAuth = v } },
            "Refuse callers of rest.address without a certificate signed by tls.ca."),
        Option("access.jwks-file", OptionKinds.Text, o => o.Jwt.KeysFile, (o, v) => o with { Jwt = o.Jwt with { KeysFile = v } },
            "File with the public keys (JWKS) of an identity provider, whose signed tokens (JWT) identify clients: 'sub' is the name, "
                + "'groups' are the groups. Read again when it changes. When empty: only tokens of `regatta access token`."),
        Option("access.jwt-audience", OptionKinds.Text, o => o.Jwt.Audience, (o, v) => o with { Jwt = o.Jwt with { Audience = v } },
            "The claim 'aud' that these tokens must have."),
        Option("access.jwt-issuer", OptionKinds.Text, o => o.Jwt.Issuer, (o, v) => o with { Jwt = o.Jwt with { Issuer = v } },
            "The claim 'iss' that these tokens must have. When empty: any."),
        Option("audit.file", OptionKinds.Text, o => o.AuditFile, (o, v) => o with { AuditFile = v },
            "File for the audit log: administration and refused calls, one JSON object a line, without keys and values. "
                + "At 64 MiB it is renamed to FILE.1. When empty: none."),
        Option("audit.writes", OptionKinds.Flag, o => o.AuditWrites, (o, v) => o with { AuditWrites = v },
            "Record puts, deletes and transactions, too."),
    ];

    private static OptionDefinition[] Network() =>
    [
        Option("api.address", OptionKinds.Address, o => o.ApiAddress, (o, v) => o with { ApiAddress = v },
            "Listen address for clients (gRPC). An address that other machines can reach needs TLS, see tls.cert."),
        Option("api.advertise-address", OptionKinds.Text, o => o.ApiAdvertiseAddress, (o, v) => o with { ApiAdvertiseAddress = v },
            "URL of this node for clients, as MemberList returns it. When empty: api.address; if that is on all interfaces, "
                + "with the node's host in raft.initial-members."),
        Ranged("api.max-concurrent-connections", OptionKinds.Number, o => o.ApiMaxConcurrentConnections, (o, v) =>
            o with { ApiMaxConcurrentConnections = v },
            0, 1_000_000,
            "Maximum connections of clients, and of follower sites (counted separately). A further connection replaces an idle one. 0: "
                + "as many as the process's limits for open files and memory allow.",
            "connections"),
        Ranged("api.max-concurrent-streams", OptionKinds.Number, o => o.ApiMaxConcurrentStreams, (o, v) =>
            o with { ApiMaxConcurrentStreams = v },
            1, 1_000_000, "Maximum concurrent calls on one connection; fewer if memory is small. Clients queue further calls.", "calls"),
        Ranged("api.default-deadline", OptionKinds.Duration, o => o.ApiDefaultDeadline, (o, v) => o with { ApiDefaultDeadline = v },
            Millisecond, TimeSpan.FromHours(1), "Deadline of calls whose client sets none. Does not apply to streams."),
        Ranged("api.stall-timeout", OptionKinds.Duration, o => o.ApiStallTimeout, (o, v) => o with { ApiStallTimeout = v },
            Millisecond, TimeSpan.FromDays(1),
            "How long IterateRange and Snapshot.Stream wait for their client to read a message before they cancel the call."),
        Ranged("api.progress-interval", OptionKinds.Duration, o => o.ApiProgressInterval, (o, v) => o with { ApiProgressInterval = v },
            TimeSpan.FromMilliseconds(100), TimeSpan.FromDays(1),
            "Time between the progress notifications of a watch that wants them, in regatta.v1 and in etcd's API."),
        Option("rest.address", OptionKinds.Address, o => o.RestAddress, (o, v) => o with { RestAddress = v },
            "Listen address for the web console, /healthz, /readyz, /metrics, and the API as JSON (HTTP; with tls.cert HTTPS)."),
        Ranged("rest.read-timeout", OptionKinds.Duration, o => o.RestReadTimeout, (o, v) => o with { RestReadTimeout = v },
            Millisecond, TimeSpan.FromHours(1), "Timeout for receiving the headers of an HTTP request."),
        Option("replication.enabled", OptionKinds.Flag, o => o.ReplicationEnabled, (o, v) => o with { ReplicationEnabled = v },
            "Serve other sites."),
        Option("replication.address", OptionKinds.OptionalAddress, o => o.ReplicationAddress, (o, v) => o with { ReplicationAddress = v },
            "Listen address for other sites (gRPC): they pull changes and forward writes. Who may connect can read and write every table. "
                + "A follower site has none unless this is set, and cannot become the leader site then."),
        Option("replication.advertise-address", OptionKinds.OptionalUrl, o => o.ReplicationAdvertiseAddress, (o, v) =>
            o with { ReplicationAdvertiseAddress = v },
            "URL of this node for other sites, as https://HOST:PORT or http://HOST:PORT: they find the node by it when the leader site "
                + "changes. When empty: replication.address; if that is on all interfaces, with the node's host in raft.initial-members."),
        Ranged("replication.max-send-message-size-bytes", OptionKinds.Bytes, o => o.ReplicationMessageBytes, (o, v) =>
            o with { ReplicationMessageBytes = v },
            64 << 10, 64 << 20,
            "Approximate maximum size of a message of changes to a follower site, and the memory that a slow follower costs. "
                + "A single larger revision is sent alone."),
        Ranged("replication.max-snapshots", OptionKinds.Number, o => o.ReplicationMaxSnapshots, (o, v) =>
            o with { ReplicationMaxSnapshots = v },
            1, 10_000, "Maximum concurrent Snapshot.Stream and Maintenance.Backup calls; each keeps a RocksDB snapshot open.", "snapshots"),
        Option("replication.leader-address", OptionKinds.Urls, o => o.ReplicationLeaderAddress, (o, v) =>
            o with { ReplicationLeaderAddress = v },
            "Follower sites only: replication addresses of the leader site's nodes, as https://HOST:PORT,... or http://HOST:PORT,... "
                + "If one does not answer, the next is used."),
        Ranged("replication.max-recv-message-size-bytes", OptionKinds.Bytes, o => o.ReplicationMaxReceiveBytes, (o, v) =>
            o with { ReplicationMaxReceiveBytes = v },
            4 << 20, 1L << 30,
            "Follower sites only: maximum size of a message from the leader site. "
                + "Replication of a table stops before a revision that is larger."),
        Ranged("replication.max-recovery-in-flight", OptionKinds.Number, o => o.ReplicationMaxRecoveries, (o, v) =>
            o with { ReplicationMaxRecoveries = v },
            1, 100, "Follower sites only: maximum number of tables whose snapshots this node fetches at a time.", "tables"),
        Ranged("replication.poll-interval", OptionKinds.Duration, o => o.ReplicationPollInterval, (o, v) =>
            o with { ReplicationPollInterval = v },
            Millisecond, TimeSpan.FromHours(1),
            "Follower sites of a Go Regatta leader site only: how often to ask for changes. Forwarded writes may take that long."),
        Ranged("replication.probe-interval", OptionKinds.Duration, o => o.ReplicationProbeInterval, (o, v) =>
            o with { ReplicationProbeInterval = v },
            TimeSpan.FromMilliseconds(10), TimeSpan.FromHours(1),
            "How often the node updates its freshness watermarks. The reported staleness exceeds the real one by about this much. "
                + "A leader site with more than 200 tables waits up to five times as long, unless a read or a follower site asks."),
        Ranged("replication.reconcile-interval", OptionKinds.Duration, o => o.ReplicationReconcileInterval, (o, v) =>
            o with { ReplicationReconcileInterval = v },
            Millisecond, TimeSpan.FromDays(1), "Follower sites of a Go Regatta leader site only: how often to ask for the list of tables."),
    ];

    private static OptionDefinition[] Raft() =>
    [
        Ranged("raft.node-id", OptionKinds.Number, o => o.RaftNodeId, (o, v) => o with { RaftNodeId = v },
            1, 63, "Id of the node within its site. It is stored in the data directory and cannot change."),
        Option("raft.initial-members", OptionKinds.Members, o => o.RaftInitialMembers, (o, v) => o with { RaftInitialMembers = v },
            "All nodes of the site, including this one, as ID=HOST:PORT,...: 1, 3 or 5 nodes, the same list on each. For the first start: "
                + "later `regatta node` changes the nodes."),
        Option("raft.join", OptionKinds.Flag, o => o.RaftJoin, (o, v) => o with { RaftJoin = v },
            "This node joins a site that runs, after `regatta node add` there. "
                + "raft.initial-members has the site's present nodes and this one."),
        Option("raft.address", OptionKinds.Text, o => o.RaftAddress, (o, v) => o with { RaftAddress = v },
            "Listen address for the other nodes of the site (ADDRESS:PORT). A site of one node opens it when another one is added.",
            value => HostPort.IsListenable(value) ? null : $"must be ADDRESS:PORT with a numeric address or localhost, not \"{value}\""),
        Ranged("raft.rate-limit-bytes", OptionKinds.Bytes, o => o.RaftRateLimitBytes, (o, v) => o with { RaftRateLimitBytes = v },
            0, TiB, "Maximum bytes per second of snapshots that this node sends. 0: no limit."),
        Option("raft.trace-dir", OptionKinds.Text, o => o.RaftTraceDirectory, (o, v) => o with { RaftTraceDirectory = v },
            "For tests: directory for traces of all Raft groups. Slow, and grows without limit. When empty: no traces."),
        .. Groups(),
    ];

    private static OptionDefinition[] Tables() =>
    [
        Option("tables.enabled", OptionKinds.Flag, o => o.TablesEnabled, (o, v) => o with { TablesEnabled = v },
            "Serve the Tables API."),
        Secret("tables.token", o => o.TablesToken, (o, v) => o with { TablesToken = v },
            "Bearer token required by the Tables API, maintenance.v1 and Site.Adopt while there are no access rules, which replace it. "
                + "It does not protect data. When empty: none."),
        Option("tables.names", OptionKinds.List, o => o.TablesNames, (o, v) => o with { TablesNames = v },
            "Tables to create at start if they do not exist, separated by commas."),
        Ranged("changelog.max-bytes", OptionKinds.Bytes, o => o.ChangelogMaxBytes, (o, v) => o with { ChangelogMaxBytes = v },
            0, 1L << 50, "Maximum size of a table's changelog in bytes. Older changes are deleted. 0: no limit."),
        Ranged("changelog.max-count", OptionKinds.Number, o => o.ChangelogMaxCount, (o, v) => o with { ChangelogMaxCount = v },
            0, 1L << 50, "Maximum number of revisions in a table's changelog. 0: no limit.", "revisions"),
        Ranged("changelog.max-age", OptionKinds.Duration, o => o.ChangelogMaxAge, (o, v) => o with { ChangelogMaxAge = v },
            TimeSpan.Zero, TimeSpan.FromDays(3650), "Maximum age of changes in a table's changelog. 0s: no limit."),
    ];

    private static OptionDefinition[] Etcd() =>
    [
        Option("etcd.listen", OptionKinds.Ports, o => o.Etcd.Ports, (o, v) => o with { Etcd = o.Etcd with { Ports = v } },
            "Ports for clients of etcd's API, as PORT=TABLE,... such as 2379=default: at each port one table looks like a whole etcd. "
                + "They have the interface and the TLS of api.address. A leader site creates the tables at start if they do not exist."),
        Option("etcd.reads", OptionKinds.Text, o => o.Etcd.ReadsSite ? "site" : "global", (o, v) =>
            o with { Etcd = o.Etcd with { ReadsSite = v == "site" } },
            "Follower sites only: global: etcd's clients read what the leader site has committed, unless they ask for serializable reads; "
                + "site: what this site has.",
            GlobalOrSite),
        Option("etcd.has-leader", OptionKinds.Text, o => o.Etcd.NeedsLeaderSite ? "global" : "site", (o, v) =>
            o with { Etcd = o.Etcd with { NeedsLeaderSite = v == "global" } },
            "Follower sites only: what etcd's clients require with the metadata hasleader. site: a leader of the table in this site; "
                + "global: also a table that is at most 10 seconds stale.",
            GlobalOrSite),
        Ranged("etcd.max-txn-ops", OptionKinds.Number, o => o.Etcd.MaxTxnOperations, (o, v) =>
            o with { Etcd = o.Etcd with { MaxTxnOperations = v } },
            1, 10_000, "Maximum number of compares in a transaction of etcd's API, and of operations in each of its branches.",
            "operations"),
        Ranged("etcd.max-key-bytes", OptionKinds.Bytes, o => o.Etcd.MaxKeyBytes, (o, v) =>
            o with { Etcd = o.Etcd with { MaxKeyBytes = v } },
            1, 64 << 20, "Maximum length of a key in the tables of etcd.listen, in all APIs, unless limits.max-key-bytes is larger."),
    ];

    private static string? GlobalOrSite(string value) => value is "global" or "site" ? null : $"must be global or site, not \"{value}\"";

    private static OptionDefinition[] Backups() =>
    [
        Option("backup.storage", OptionKinds.Text, o => o.Backup.Storage, (o, v) => o with { Backup = o.Backup with { Storage = v } },
            "Back up all tables regularly to this directory or s3://BUCKET/PREFIX. If several nodes of a site have the same storage, "
                + "one of them makes each backup. When empty: never.",
            static value => value.Length == 0 ? null : BackupStorage.Problem(value)),
        Option("backup.encryption-key-file", OptionKinds.Text, o => o.Backup.EncryptionKeyFile,
            (o, v) => o with { Backup = o.Backup with { EncryptionKeyFile = v } },
            "File with the key that encrypts and authenticates scheduled backups: 32 random bytes in base64. "
                + "All backups in one storage have the same key. When empty: they are not encrypted."),
        Ranged(
            "backup.interval", OptionKinds.Duration, o => o.Backup.Interval, (o, v) => o with { Backup = o.Backup with { Interval = v } },
            TimeSpan.FromSeconds(1), TimeSpan.FromDays(365), "Time between scheduled backups."),
        Ranged("backup.keep", OptionKinds.Number, o => o.Backup.Keep, (o, v) => o with { Backup = o.Backup with { Keep = v } },
            0, 1_000_000, "Number of backups to keep in backup.storage; those with older data are deleted after each scheduled backup. "
                + "0: all.",
            "backups"),
    ];

    private static OptionDefinition[] Limits() =>
    [
        Ranged("limits.max-key-bytes", OptionKinds.Bytes, o => o.MaxKeyBytes, (o, v) => o with { MaxKeyBytes = v },
            1, 64 << 10, "Maximum length of a key, and of the end of a range."),
        Ranged("limits.max-value-bytes", OptionKinds.Bytes, o => o.MaxValueBytes, (o, v) => o with { MaxValueBytes = v },
            0, 64 << 20, "Maximum length of a value."),
        Ranged("limits.max-request-bytes", OptionKinds.Bytes, o => o.MaxRequestBytes, (o, v) => o with { MaxRequestBytes = v },
            64 << 10, 256 << 20, "Maximum size of a request, after decompression."),
        Ranged("limits.page-bytes", OptionKinds.Bytes, o => o.PageBytes, (o, v) => o with { PageBytes = v },
            4 << 10, 256 << 20, "Maximum bytes of keys and values in one reply. Most gRPC clients accept 4 MiB."),
        Ranged("limits.max-txn-operations", OptionKinds.Number, o => o.MaxTxnOperations, (o, v) => o with { MaxTxnOperations = v },
            1, 1_000_000, "Maximum number of compares in a transaction, and of operations in each of its branches.", "operations"),
        Ranged("limits.max-iterations", OptionKinds.Number, o => o.MaxIterations, (o, v) => o with { MaxIterations = v },
            1, 100_000, "Maximum concurrent IterateRange calls on this node; each keeps a RocksDB snapshot open.", "calls"),
        Ranged("limits.max-tables", OptionKinds.Number,
            o => o.OpenFiles.WantedTables, (o, v) => o with { OpenFiles = o.OpenFiles with { WantedTables = (int)v } },
            0, 1_000_000,
            "Maximum tables on this node. 0: about one for every 21 files that the process may open. At most one for every 9 is "
                + "possible, but then reads must often reopen files: prefer a higher ulimit -n.",
            "tables"),
        Ranged("limits.max-watches", OptionKinds.Number, o => o.MaxWatches, (o, v) => o with { MaxWatches = v },
            1, 1_000_000,
            "Maximum concurrent watches on this node. A watch with a slow client uses up to 16 KiB of memory, "
                + "with previous values up to some hundred KiB.",
            "watches"),
        Ranged("limits.max-call-bytes", OptionKinds.Bytes, o => o.MaxCallBytes, (o, v) => o with { MaxCallBytes = v },
            0, TiB,
            "Memory for all open calls and their messages. When it is used up, the connection that has used the most for more than a "
                + "second is closed. 0: an eighth of the memory that the process may use, at most 1 GiB."),
    ];

    private static OptionDefinition<T> Option<T>(
        string name, OptionKind<T> kind, Func<NodeOptions, T> get, Func<NodeOptions, T, NodeOptions> with, string description,
        Func<T, string?>? check = null) => new(name, kind, get, with, description, check: check);

    private static OptionDefinition<string> File(
        string name, Func<TlsOptions, CertificateFiles> files, Func<TlsOptions, CertificateFiles, TlsOptions> withFiles,
        Func<CertificateFiles, string> get, Func<CertificateFiles, string, CertificateFiles> with, string description) =>
        new(name, OptionKinds.Text, o => get(files(o.Tls)), (o, v) => o with { Tls = withFiles(o.Tls, with(files(o.Tls), v)) },
            description);

    private static OptionDefinition<T> Ranged<T>(
        string name, OptionKind<T> kind, Func<NodeOptions, T> get, Func<NodeOptions, T, NodeOptions> with, T min, T max, string description,
        string unit = "") => new(name, kind, get, with, description, unit, min, max);

    private static OptionDefinition<string> Secret(
        string name, Func<NodeOptions, string> get, Func<NodeOptions, string, NodeOptions> with, string description) =>
        new(name, OptionKinds.Text, get, with, description, secret: true, check: SecretProblem);

    // Clients send the token in a header.
    private static string? SecretProblem(string value) =>
        value.Any(character => character is < ' ' or > '~') ? "must be printable ASCII text, or no client could send it" : null;
}
