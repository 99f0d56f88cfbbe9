using System.Collections.Immutable;
using System.Net;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Security.Connections;
using Regatta.Server.Options;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;

namespace Regatta.Node.Options;

/// <summary>
/// The complete configuration of a node: <c>ServerOptions</c> plus the settings of its storage and ports. The initial property values are
/// the defaults; <see cref="OptionCatalog"/> has the unit, range and external name of each. Immutable, so one instance can start several
/// nodes.
/// </summary>
public sealed record NodeOptions : ServerOptions
{
    private static readonly ListenAddress DefaultReplicationAddress = new(IPAddress.Loopback, 8444);

    private readonly ListenAddress? _replicationAddress;

    /// <summary>The data directory. Required: there is no good default.</summary>
    public string DataDirectory { get; init; } = "";

    public LogLevel LogLevel { get; init; } = LogLevel.Information;

    /// <summary>Whether to log one JSON object per line instead of human-readable text.</summary>
    public bool LogsJson { get; init; }

    /// <summary>The percentage of calls to trace when the client has made no sampling decision.</summary>
    public long TracePercent { get; init; }

    /// <summary>The maximum number of connections. If 0, it is derived from the process's open file and memory limits.</summary>
    public long ApiMaxConcurrentConnections { get; init; }

    public long ApiMaxConcurrentStreams { get; init; } = 4096;

    public ListenAddress RestAddress { get; init; } = new(IPAddress.Loopback, 8079);

    public ImmutableArray<string> RestAllowedHosts { get; init; } = [];

    public ImmutableArray<string> ReleasesAllowedHosts { get; init; } = [];

    public TimeSpan RestReadTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>Whether follower sites are allowed to replicate from this node.</summary>
    public bool ReplicationEnabled { get; init; } = true;

    /// <summary>The address to listen on for other sites. Null if there is no such port, which is the default at follower sites.</summary>
    public ListenAddress? ReplicationAddress
    {
        get => _replicationAddress ?? (Role == NodeRole.Leader ? DefaultReplicationAddress : null);
        init => _replicationAddress = value;
    }

    /// <summary>The URL that other sites should connect to. If null, it is derived from <see cref="ReplicationAddress"/>.</summary>
    public Uri? ReplicationAdvertiseAddress { get; init; }

    /// <summary>Whether the node opens a replication port for other sites.</summary>
    internal bool ServesFollowers => ReplicationEnabled && ReplicationAddress is not null;

    /// <summary>The id and address of each node in the site, including this one.</summary>
    public ImmutableArray<SiteMember> Members
    {
        get
        {
            if (RaftInitialMembers.IsEmpty)
                return [new SiteMember(RaftNodeId, RaftAddress)];
            return [.. RaftInitialMembers.Select(member => new SiteMember(member.Key, member.Value))];
        }
    }

    /// <summary>If true, a node with an empty data directory joins an existing site and never bootstraps a new one.</summary>
    public bool RaftJoin { get; init; }

    /// <summary>
    /// Whether an empty directory becomes a leader site without access rules by itself, as in <c>regatta dev</c>. No option sets this,
    /// so that no configuration can create a site twice.
    /// </summary>
    public bool IsDevelopmentSite { get; init; }

    internal bool NeedsSiteInit => Role == NodeRole.Leader && !IsDevelopmentSite;

    /// <summary>Whether the site is configured with more than one node.</summary>
    internal bool HasOtherNodes => RaftInitialMembers.Count > 1;

    /// <summary>The address at which the site's other nodes reach this node. Unused in a single-node site.</summary>
    public string RaftAddress { get; init; } = "127.0.0.1:8445";

    /// <summary>The maximum rate, in bytes per second, at which this node sends snapshots within its site. 0 means unlimited.</summary>
    public long RaftSnapshotBytesPerSecond { get; init; }

    /// <summary>The directory for trace files of the Raft groups. If empty, tracing is disabled.</summary>
    public string RaftTraceDirectory { get; init; } = "";

    /// <summary>Tables that are created at start if they do not exist.</summary>
    public ImmutableArray<string> TablesNames { get; init; } = [];

    public long ChangelogMaxBytes { get; init; } = 1L << 30;

    public long ChangelogMaxCount { get; init; } = 1_000_000;

    public TimeSpan ChangelogMaxAge { get; init; } = TimeSpan.FromDays(7);

    public GroupOptions Groups { get; init; } = new() { RetainedLogBytes = 64L << 20 };

    public RaftLogOptions Log { get; init; } = new();

    public StorageOptions Storage { get; init; } = StorageOptions.Default;

    public long DiskLowWaterBytes { get; init; } = 256L << 20;

    /// <summary>The path of the audit log. If empty, audit logging is disabled.</summary>
    public string AuditFile { get; init; } = "";

    /// <summary>Whether the audit log also records puts, deletes and transactions.</summary>
    public bool AuditWrites { get; init; }

    public TlsOptions Tls { get; init; } = new();

    public OidcOptions Oidc { get; init; } = new();

    internal OutboundHostFilter ReleaseHostFilter() => new("releases.allowed-hosts", ReleasesAllowedHosts);

    /// <summary>The issuers whose tokens programs send, each with a name.</summary>
    public ImmutableArray<OidcOptions> NamedIssuers { get; init; } = [];

    internal ImmutableArray<OidcOptions> AllIssuers => Oidc.Issuer.Length == 0 ? NamedIssuers : [Oidc, .. NamedIssuers];
}
