using System.Collections.Immutable;
using System.Net;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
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

    /// <summary>The log has a JSON object a line, for programs.</summary>
    public bool LogsJson { get; init; }

    /// <summary>Percentage of calls to trace, of those for which the client has not decided.</summary>
    public long TracePercent { get; init; }

    /// <summary>0: derived from the process's limits of open files and memory.</summary>
    public long ApiMaxConcurrentConnections { get; init; }

    public long ApiMaxConcurrentStreams { get; init; } = 4096;

    public ListenAddress RestAddress { get; init; } = new(IPAddress.Loopback, 8079);

    public ImmutableArray<string> RestAllowedHosts { get; init; } = [];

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

    /// <summary>The node serves other sites.</summary>
    internal bool ServesFollowers => ReplicationEnabled && ReplicationAddress is not null;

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

    /// <summary>Tables that are created at start if they do not exist.</summary>
    public ImmutableArray<string> TablesNames { get; init; } = [];

    public long ChangelogMaxBytes { get; init; } = 1L << 30;

    public long ChangelogMaxCount { get; init; } = 1_000_000;

    public TimeSpan ChangelogMaxAge { get; init; } = TimeSpan.FromDays(7);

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

    public TlsOptions Tls { get; init; } = new();

    public OidcOptions Oidc { get; init; } = new();
}
