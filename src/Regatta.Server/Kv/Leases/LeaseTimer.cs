using Regatta.Core;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// What a table's Raft leader knows about one lease. Times are milliseconds on the table's lease clock. Guarded by the lock of
/// <see cref="LeaseTimers"/>.
/// </summary>
/// <param name="grantIndex">The index of the Raft entry that granted the lease; it distinguishes leases that reuse an id.</param>
internal sealed class LeaseTimer(long id, long grantIndex, long ttl)
{
    public static Comparer<LeaseTimer> ByDeadline { get; } =
        Comparer<LeaseTimer>.Create(static (left, right) => (left.Deadline, left.Id).CompareTo((right.Deadline, right.Id)));

    public static Comparer<LeaseTimer> BySaveAt { get; } =
        Comparer<LeaseTimer>.Create(static (left, right) => (left.SaveAt, left.Id).CompareTo((right.SaveAt, right.Id)));

    public long Id => id;

    public long GrantIndex => grantIndex;

    public long Ttl => ttl;

    public long Deadline { get; set; }

    /// <summary>When a checkpoint should store the deadline, unless the lease is renewed first.</summary>
    public long SaveAt { get; set; }

    /// <summary>Whether the Raft log might hold a deadline of this lease.</summary>
    public bool IsSaved { get; set; }

    /// <summary>Whether this leader has renewed the lease.</summary>
    public bool WasRenewed { get; set; }

    /// <summary>Whether the lease was granted after this leader had started its timers.</summary>
    public bool IsNew { get; init; }

    public bool IsRevoking { get; set; }

    /// <summary>The number of renewals that have arrived, but have no answer yet.</summary>
    public int PendingRenewals { get; set; }

    /// <summary>
    /// A lease from before a history break cannot be renewed. This makes its holder notice the break. It also ensures that the lease
    /// expires if its revocation was among the lost writes.
    /// </summary>
    public bool IsRenewable => !IsRevoking && grantIndex != TableLease.GrantedBeforeBreak;
}
