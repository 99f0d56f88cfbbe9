using System.Collections.Immutable;
using System.Net;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog;
using Regatta.Storage;

namespace Regatta.Node;

/// <summary>
/// All options of a node. The values here are the defaults; <see cref="OptionCatalog"/> describes each, with unit, range and external name.
/// Immutable, so one set of options can start several nodes.
/// </summary>
public sealed record NodeOptions
{
    private static readonly ListenAddress DefaultReplicationAddress = new(IPAddress.Loopback, 8444);

    private readonly ListenAddress? _replicationAddress;

    /// <summary>The data directory. Required: there is no good default.</summary>
    public string DataDirectory { get; init; } = "";

    /// <summary>Whether the node belongs to a leader site or a follower site; set by the command that starts it.</summary>
    public NodeRole Role { get; init; } = NodeRole.Leader;

    public LogLevel LogLevel { get; init; } = LogLevel.Information;

    /// <summary>The log has a JSON object a line, for programs.</summary>
    public bool LogsJson { get; init; }

    /// <summary>URL of an OpenTelemetry collector that takes OTLP over HTTP; null: none.</summary>
    public Uri? TelemetryEndpoint { get; init; }

    /// <summary>Percentage of calls to trace, of those for which the client has not decided.</summary>
    public long TracePercent { get; init; }

    public string ClusterName { get; init; } = DefaultClusterName;

    internal const string DefaultClusterName = "default";

    /// <summary>Empty: "node-" and the node id.</summary>
    public string NodeName { get; init; } = "";

    public ListenAddress ApiAddress { get; init; } = new(IPAddress.Loopback, 8443);

    /// <summary>Empty: the address that the API listens on.</summary>
    public string ApiAdvertiseAddress { get; init; } = "";

    /// <summary>0: derived from the process's limits of open files and memory.</summary>
    public long ApiMaxConcurrentConnections { get; init; }

    public long ApiMaxConcurrentStreams { get; init; } = 4096;

    /// <summary>Deadline for requests without one.</summary>
    public TimeSpan ApiDefaultDeadline { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>How long a stream waits for its client to receive a page.</summary>
    public TimeSpan ApiStallTimeout { get; init; } = TimeSpan.FromMinutes(5);

    public ListenAddress RestAddress { get; init; } = new(IPAddress.Loopback, 8079);

    public TimeSpan RestReadTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>Follower sites may pull from this node.</summary>
    public bool ReplicationEnabled { get; init; } = true;

    /// <summary>Null: none, which is the default of follower sites.</summary>
    public ListenAddress? ReplicationAddress
    {
        get => _replicationAddress ?? (Role == NodeRole.Leader ? DefaultReplicationAddress : null);
        init => _replicationAddress = value;
    }

    /// <summary>Empty: the address that other sites connect to is <see cref="ReplicationAddress"/>.</summary>
    public Uri? ReplicationAdvertiseAddress { get; init; }

    /// <summary>Approximate size of the largest message of changes; a larger single revision is sent alone.</summary>
    public long ReplicationMessageBytes { get; init; } = 1 << 20;

    public long ReplicationMaxSnapshots { get; init; } = 8;

    /// <summary>The nodes of the leader site, for a follower site; http://HOST:PORT each.</summary>
    public ImmutableArray<Uri> ReplicationLeaderAddress { get; init; } = [];

    /// <summary>The largest message that is accepted from the leader site.</summary>
    public long ReplicationMaxReceiveBytes { get; init; } = 64 << 20;

    /// <summary>How many tables a node of a follower site restores from snapshots of the leader site at a time.</summary>
    public long ReplicationMaxRecoveries { get; init; } = 1;

    /// <summary>How often changes are requested from a leader site that ends its streams.</summary>
    public TimeSpan ReplicationPollInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>How often the node updates the freshness watermarks of its tables.</summary>
    public TimeSpan ReplicationProbeInterval { get; init; } = TimeSpan.FromMilliseconds(200);

    /// <summary>How often the tables of a Go Regatta leader site are listed.</summary>
    public TimeSpan ReplicationReconcileInterval { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>The node serves other sites.</summary>
    internal bool ServesFollowers => ReplicationEnabled && ReplicationAddress is not null;

    public long RaftNodeId { get; init; } = 1;

    /// <summary>Node id to host:port. Empty: this node alone. See <see cref="Members"/> for the result.</summary>
    public ImmutableSortedDictionary<long, string> RaftInitialMembers { get; init; } = ImmutableSortedDictionary<long, string>.Empty;

    /// <summary>The nodes of the site by id, including this one, and their addresses.</summary>
    public ImmutableArray<SiteMember> Members => RaftInitialMembers.IsEmpty
        ? [new SiteMember(RaftNodeId, RaftAddress)]
        : [.. RaftInitialMembers.Select(member => new SiteMember(member.Key, member.Value))];

    /// <summary>With an empty disk the node joins a site that has these nodes, and never founds one.</summary>
    public bool RaftJoin { get; init; }

    /// <summary>The site has several nodes.</summary>
    internal bool HasOtherNodes => RaftInitialMembers.Count > 1;

    /// <summary>Address for the other nodes of the site; unused on a single-node site.</summary>
    public string RaftAddress { get; init; } = "127.0.0.1:8445";

    /// <summary>Bytes per second of snapshots that this node sends to others of its site; 0: unlimited.</summary>
    public long RaftRateLimitBytes { get; init; }

    /// <summary>Directory for traces of the groups; empty: none are written.</summary>
    public string RaftTraceDirectory { get; init; } = "";

    public bool TablesEnabled { get; init; } = true;

    /// <summary>Empty: the Tables calls need no token.</summary>
    public string TablesToken { get; init; } = "";

    /// <summary>Tables that are created at start if they do not exist.</summary>
    public ImmutableArray<string> TablesNames { get; init; } = [];

    public long ChangelogMaxBytes { get; init; } = 1L << 30;

    public long ChangelogMaxCount { get; init; } = 1_000_000;

    public TimeSpan ChangelogMaxAge { get; init; } = TimeSpan.FromDays(7);

    public long MaxKeyBytes { get; init; } = 1024;

    public long MaxValueBytes { get; init; } = 2 << 20;

    public long MaxRequestBytes { get; init; } = 4 << 20;

    public long PageBytes { get; init; } = (4 << 20) - (1 << 10);

    public long MaxTxnOperations { get; init; } = 10_000;

    public long MaxIterations { get; init; } = 64;

    public long MaxWatches { get; init; } = 10_000;

    /// <summary>0: derived from the memory limit of the process.</summary>
    public long MaxCallBytes { get; init; }

    public GroupOptions Groups { get; init; } = new() { RetainedLogBytes = 64L << 20 };

    public RaftLogOptions Log { get; init; } = new();

    public StorageOptions Storage { get; init; } = StorageOptions.Default;

    public long DiskLowWaterBytes { get; init; } = 256L << 20;

    /// <summary>File for the audit log; empty: none.</summary>
    public string AuditFile { get; init; } = "";

    /// <summary>The audit log has writes, too.</summary>
    public bool AuditWrites { get; init; }

    public BackupOptions Backup { get; init; } = new();

    public EtcdOptions Etcd { get; init; } = new();

    public TlsOptions Tls { get; init; } = new();

    public JwtOptions Jwt { get; init; } = new();

    /// <summary>This node's share of the process's open files.</summary>
    public OpenFileLimit OpenFiles { get; init; } = OpenFileLimit.OfProcess();

    /// <summary>The name that is shown to other members and operators.</summary>
    public string EffectiveNodeName => NodeName.Length > 0 ? NodeName : "node-" + RaftNodeId;
}

/// <summary>A node of the site.</summary>
/// <param name="Address">HOST:PORT, a numeric IPv6 address in brackets.</param>
public sealed record SiteMember(long NodeId, string Address);
