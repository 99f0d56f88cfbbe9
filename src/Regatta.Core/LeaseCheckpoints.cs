using System.Buffers.Binary;
using System.Collections.Immutable;
using System.IO.Hashing;

namespace Regatta.Core;

/// <summary>
/// Advances the table's <see cref="LeaseClock"/>, and stores or clears the deadlines of leases. The command creates no revision.
/// See docs/design/consensus.md#lease-checkpoints.
/// </summary>
/// <param name="RequiredTerm">The command is refused unless it is appended to the Raft log in this term.</param>
/// <param name="Clock">The clock's new value. The command is refused unless its scope is the table's.</param>
public sealed record CheckpointLeasesCommand(long RequiredTerm, LeaseClock Clock, ImmutableArray<LeaseDeadline> Deadlines) : TableCommand
{
    /// <summary>Whether the command clears deadlines and stores none. Renewals wait for such a command.</summary>
    public bool OnlyClears => !Deadlines.IsEmpty && Deadlines.All(static deadline => deadline.DeadlineMs == 0);
}

/// <param name="GrantIndex">The entry is skipped unless the lease was granted at this Raft index.</param>
/// <param name="DeadlineMs">When the lease expires, by the table's <see cref="LeaseClock"/>. 0 clears the stored deadline.</param>
public readonly record struct LeaseDeadline(long Id, long GrantIndex, long DeadlineMs);

/// <summary>How long a table's Raft leaders have counted the time of its leases. It does not run while the table has no leader.</summary>
/// <param name="Scope">The clock is valid only in this scope; see <see cref="ScopeOf"/>.</param>
public readonly record struct LeaseClock(long Scope, long Milliseconds)
{
    /// <summary>
    /// Identifies a period in which one site counts the leases of a table. A new epoch, a history break and a restore each begin a new
    /// scope. So the checkpoints that a snapshot or a backup carries elsewhere, where renewals do not update them, are never used.
    /// </summary>
    public static long ScopeOf(Incarnation incarnation, SiteEpoch epoch, HistoryBreak lastBreak)
    {
        Span<byte> parts = stackalloc byte[56];
        incarnation.History.TryWriteBytes(parts);
        epoch.Site.TryWriteBytes(parts[16..]);
        BinaryPrimitives.WriteInt64LittleEndian(parts[32..], incarnation.Number);
        BinaryPrimitives.WriteInt64LittleEndian(parts[40..], epoch.Number);
        BinaryPrimitives.WriteInt64LittleEndian(parts[48..], lastBreak.Revision);
        return (long)XxHash3.HashToUInt64(parts) | 1;
    }
}

/// <summary>The facts about a lease that hold only in one scope. The default value means that there are none.</summary>
/// <param name="Scope">See <see cref="LeaseClock.ScopeOf"/>.</param>
/// <param name="DeadlineMs">When the lease expires, by the <see cref="LeaseClock"/>. If 0, a new leader gives it a full TTL.</param>
/// <param name="EndsWithLastKey">See <see cref="GrantLeaseCommand.EndsWithLastKey"/>.</param>
public readonly record struct LeaseCheckpoint(long Scope, long DeadlineMs, bool EndsWithLastKey)
{
    /// <summary>Returns the facts that hold in the given scope.</summary>
    public LeaseCheckpoint In(long scope) => Scope == scope ? this : new LeaseCheckpoint(scope, DeadlineMs: 0, EndsWithLastKey: false);
}
