using Regatta.Tables.State;
using Regatta.Testing.Tables;

namespace Regatta.Testing.Simulation.Groups;

/// <param name="Flushed">What a node starts from after a crash.</param>
/// <param name="Logged">The same with the node's log applied.</param>
internal sealed record StoredTable(MemoryState Flushed, MemoryState Logged)
{
    /// <summary>A repair has installed an older state, which the node must not serve without a Raft leader.</summary>
    public bool HasGoneBack { get; init; }

    /// <summary>The log keeps its later entries while a node applies the earlier ones again.</summary>
    public MemoryState LoggedAfter(MemoryState applied) => Logged.Position.Index > applied.Position.Index ? Logged : applied;
}

/// <summary>The tables that survive the crash of a node. Its few small files are in a real directory.</summary>
internal sealed class Disk
{
    /// <summary>By group id.</summary>
    public SortedDictionary<long, StoredTable> Tables { get; } = [];

    /// <summary>By group id.</summary>
    public SortedDictionary<long, TableDamage> Damage { get; } = [];

    public Dictionary<ReplacedCopy, MemoryState> Quarantined { get; } = [];

    /// <summary>How much later than usual the node applies what is committed.</summary>
    public TimeSpan ApplyDelay { get; set; }

    /// <summary>The virtual time since which no sync has returned; null: the disk works.</summary>
    public TimeSpan? HungSince { get; set; }

    /// <summary>Whether the tables' files hang, while the Raft log works.</summary>
    public bool AreTablesHung { get; set; }

    /// <summary>By group, the virtual time since which a snapshot's download has hung. Cancelling it does not end that.</summary>
    public Dictionary<long, TimeSpan> HungDownloads { get; } = [];

    public bool AreRepairsHeld { get; set; }

    /// <summary>It was restored from a copy, and no node has started from it since.</summary>
    public bool IsCopy { get; set; }

    public void Quarantine(long groupId, MemoryState state, ReplacedHistory history) =>
        Quarantined.Add(new ReplacedCopy(groupId, $"quarantine/{groupId}", $"{Quarantined.Count}", history), state);
}
