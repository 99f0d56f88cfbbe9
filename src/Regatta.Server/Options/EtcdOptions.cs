using System.Collections.Immutable;
using Regatta.Server.Calls;

namespace Regatta.Server.Options;

/// <summary>The options of the etcd-compatible API: its ports, read consistency and transaction limit. Immutable.</summary>
public sealed record EtcdOptions
{
    /// <summary>The ports of the etcd API. If empty, the API is disabled.</summary>
    public ImmutableArray<EtcdPort> Ports { get; init; } = [];

    /// <summary>
    /// Whether etcd's linearizable reads are linearizable only within this site, so that they do not need the leader site.
    /// </summary>
    public bool ReadsSite { get; init; }

    /// <summary>
    /// Whether a follower site with a stale table returns a "no leader" error to clients that set etcd's require-leader flag.
    /// </summary>
    public bool NeedsLeaderSite { get; init; }

    /// <summary>Maximum number of compares in a transaction, and of operations in each branch.</summary>
    public long MaxTxnOperations { get; init; } = 128;

    /// <summary>
    /// The maximum key size for tables that have an etcd port, whichever API is used. The default is etcd's request size limit.
    /// </summary>
    public long MaxKeyBytes { get; init; } = 1536 << 10;

    /// <summary>The consistency of a read that is not serializable.</summary>
    internal ReadConsistency Linearizable => ReadsSite ? ReadConsistency.Site : ReadConsistency.Global;
}
