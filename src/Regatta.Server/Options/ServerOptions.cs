using System.Collections.Immutable;
using System.Net;
using Regatta.Core.Admission;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Options;

/// <summary>The part of a node's configuration that the server's logic reads. The initial values are the defaults. Immutable.</summary>
public record ServerOptions
{
    public string ClusterName { get; init; } = DefaultClusterName;

    internal const string DefaultClusterName = "default";

    /// <summary>The node's name. If empty, "node-" followed by the node id is used.</summary>
    public string NodeName { get; init; } = "";

    /// <summary>Whether the node belongs to a leader site or a follower site; set by the command that starts it.</summary>
    public NodeRole Role { get; init; } = NodeRole.Leader;

    /// <summary>The URL of an OpenTelemetry collector that accepts OTLP over HTTP, or null if none is configured.</summary>
    public Uri? TelemetryEndpoint { get; init; }

    public ListenAddress ApiAddress { get; init; } = new(IPAddress.Loopback, 8443);

    /// <summary>The API address that is advertised to clients. If empty, the listen address is used.</summary>
    public string ApiAdvertiseAddress { get; init; } = "";

    /// <summary>The deadline for requests that do not set their own.</summary>
    public TimeSpan ApiDefaultDeadline { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>How long a streaming call waits for the client to read a message before the call is cancelled.</summary>
    public TimeSpan ApiStallTimeout { get; init; } = TimeSpan.FromMinutes(5);

    /// <summary>The interval between progress notifications, for watches that request them.</summary>
    public TimeSpan ApiProgressInterval { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// The approximate maximum size of a replication message. A single revision that is larger is sent in its own message.
    /// </summary>
    public long ReplicationMessageBytes { get; init; } = 1 << 20;

    /// <summary>
    /// The limit of the managed heap. Not configurable: it is derived at startup from the machine's or container's memory.
    /// </summary>
    public long HeapBytes { get; init; } = 8L << 30;

    /// <summary>The memory budget for in-flight calls, in bytes. If 0, it is derived from the process's memory limit.</summary>
    public long MaxCallBytes { get; init; }

    /// <summary>
    /// The effective <see cref="MaxCallBytes"/>. The default is only an eighth of the heap, because a message can have three copies in
    /// memory: the received bytes, the parsed object, and the bytes sent to the log or the client.
    /// </summary>
    public long CallBytes => MaxCallBytes > 0 ? MaxCallBytes : Math.Clamp(HeapBytes / 8, 16L << 20, 1L << 30);

    /// <summary>
    /// How many keys the range deletes of one request may remove. A node holds their changelog records in memory. A follower site fetches a
    /// snapshot instead of applying a larger delete.
    /// </summary>
    public long MaxDeletedKeys => Math.Min(1_000_000, HeapBytes / 1024);

    /// <summary>How many keys a table may have when its releases become staged. Not configurable.</summary>
    public long MaxKeysToEnableStaging { get; init; } = 2_000_000;

    /// <summary>
    /// The maximum total size of replicated changes in flight to this node, across all tables. It is a small fraction of the heap, because
    /// up to eight copies of a change can be in memory at once.
    /// </summary>
    public long MaxReplicationBytesInFlight => Math.Min(64 << 20, HeapBytes / 128);

    public long ReplicationMaxSnapshots { get; init; } = 8;

    /// <summary>The addresses (http://HOST:PORT) of the leader site's nodes. Used by follower sites.</summary>
    public ImmutableArray<Uri> ReplicationLeaderAddress { get; init; } = [];

    /// <summary>Maps the replication address of another node to the address that this node dials to reach it.</summary>
    public ImmutableDictionary<DnsEndPoint, DnsEndPoint> ReplicationConnectTo { get; init; } =
        ImmutableDictionary<DnsEndPoint, DnsEndPoint>.Empty;

    /// <summary>The largest message that is accepted from the leader site.</summary>
    public long ReplicationMaxReceiveBytes { get; init; } = 64 << 20;

    /// <summary>
    /// The maximum number of tables that a node of a follower site restores concurrently from the leader site's snapshots.
    /// </summary>
    public long ReplicationMaxRecoveries { get; init; } = 1;

    /// <summary>How often to poll for changes if the leader site closes replication streams instead of keeping them open.</summary>
    public TimeSpan ReplicationPollInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>
    /// At startup, a leader site blocks writes until the other sites confirm that none of them has been promoted in the meantime. This is
    /// the longest that it waits for sites that do not respond.
    /// </summary>
    public TimeSpan PromotionCheckTimeout { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>How often the node checks how up to date its tables are. The staleness of reads is calculated from the result.</summary>
    public TimeSpan ReplicationProbeInterval { get; init; } = TimeSpan.FromMilliseconds(200);

    /// <summary>How often to poll the leader site for its list of tables. Used only if that site runs Go Regatta (jamf/regatta).</summary>
    public TimeSpan ReplicationReconcileInterval { get; init; } = TimeSpan.FromSeconds(30);

    public long RaftNodeId { get; init; } = 1;

    /// <summary>The site's initial members, as node id to HOST:PORT. Empty for a single-node site.</summary>
    public ImmutableSortedDictionary<long, string> RaftInitialMembers { get; init; } = ImmutableSortedDictionary<long, string>.Empty;

    public bool TablesEnabled { get; init; } = true;

    /// <summary>The bearer token that calls of the Tables service must carry. If empty, they need none.</summary>
    public string TablesToken { get; init; } = "";

    /// <summary>Whether changes of access and promotions need an administrator's client certificate, so that no token suffices.</summary>
    public bool AccessChangesRequireCertificate { get; init; }

    /// <summary>The directory of webhook signing secrets, with one file per staged table. Empty if not configured.</summary>
    public string WebhookSecretsDir { get; init; } = "";

    public long MaxKeyBytes { get; init; } = 1024;

    public long MaxValueBytes { get; init; } = 2 << 20;

    public long MaxRequestBytes { get; init; } = 4 << 20;

    public long PageBytes { get; init; } = (4 << 20) - (1 << 10);

    public long MaxTxnOperations { get; init; } = 10_000;

    public long MaxOpenIterations { get; init; } = 64;

    public long MaxWatches { get; init; } = 10_000;

    public JoinOptions Join { get; init; } = new();

    public BackupOptions Backup { get; init; } = new();

    public EtcdOptions Etcd { get; init; } = new();

    /// <summary>The limit on this node's open files. If a process runs several nodes, each gets a share of the process's limit.</summary>
    public OpenFileLimit OpenFiles { get; init; } = OpenFileLimit.ForCurrentProcess();

    /// <summary>The name that is shown to other members and operators.</summary>
    public string EffectiveNodeName => NodeName.Length > 0 ? NodeName : "node-" + RaftNodeId;

    internal Limits Limits => new((int)MaxKeyBytes, (int)MaxValueBytes, (int)MaxRequestBytes, (int)MaxTxnOperations);

    /// <summary>Returns a table's size limits. A table that is served through the etcd API allows keys as long as etcd does.</summary>
    internal Limits LimitsOf(string table) =>
        HasEtcdPort(table) ? Limits with { MaxKeyBytes = (int)Math.Max(MaxKeyBytes, Etcd.MaxKeyBytes) } : Limits;

    /// <summary>
    /// Whether the table is served through the etcd API. A staged table, its draft and its rings count as one table here.
    /// </summary>
    internal bool HasEtcdPort(string table) =>
        Etcd.Ports.Any(port => StagedTableNames.TableOf(port.Table) == StagedTableNames.TableOf(table));
}
