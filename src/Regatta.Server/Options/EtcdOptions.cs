using System.Collections.Immutable;
using Regatta.Server.Calls;

namespace Regatta.Server.Options;

/// <summary>The options of the etcd-compatible API: its ports, read consistency and transaction limit. Immutable.</summary>
public sealed record EtcdOptions
{
    /// <summary>The ports of the etcd API. If empty, the API is disabled.</summary>
    public ImmutableArray<EtcdPort> Ports { get; init; } = [];

    /// <summary>
    /// If true, linearizable reads through the etcd API do not contact the leader site, and so are linearizable only within this site.
    /// </summary>
    public bool UsesSiteLocalReads { get; init; }

    /// <summary>
    /// Whether a follower site with a stale table returns a "no leader" error to clients that set etcd's require-leader flag.
    /// </summary>
    public bool RequireLeaderIncludesLeaderSite { get; init; }

    /// <summary>Maximum number of compares in a transaction, and of operations in each branch.</summary>
    public long MaxTxnOperations { get; init; } = 128;

    /// <summary>
    /// The maximum key size for tables that are served through the etcd API. It also applies when those tables are accessed through other
    /// APIs. The default is etcd's request size limit.
    /// </summary>
    public long MaxKeyBytes { get; init; } = 1536 << 10;

    /// <summary>The consistency level for etcd reads that do not set the <c>serializable</c> flag.</summary>
    internal ReadConsistency LinearizableReadConsistency => UsesSiteLocalReads ? ReadConsistency.Site : ReadConsistency.Global;
}
