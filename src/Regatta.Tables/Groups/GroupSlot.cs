using Regatta.Core;
using Regatta.Security.Connections;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Groups;

/// <summary>
/// The slot stays the same when the group is restarted. <c>LifecycleLock</c> serializes starting, restarting, stopping and deleting the
/// group.
/// </summary>
internal sealed class GroupSlot
{
    private volatile RestartableGroup? _group;

    public SemaphoreSlim LifecycleLock { get; } = new(1);

    public RestartableGroup? Group
    {
        get => _group;
        set => _group = value;
    }

    public GroupSpec? Spec { get; set; }

    /// <summary>Stays open while the group is restarted.</summary>
    public RocksGroupStorage? Storage { get; set; }

    /// <summary>The damage that kept the table from being opened, or null.</summary>
    public string? OpenFailure { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    public string? Damage => Group is null ? OpenFailure : Storage?.Current.Damage;

    /// <summary>The timestamp from which the wait for another check of a damaged table counts.</summary>
    public long? DamageRecheckedAt { get; set; }

    /// <summary>The timestamp at which a repair has found that the upstream's history contradicts the group's log.</summary>
    public long? UpstreamConflictFoundAt { get; set; }

    /// <summary>Whether a repair may have left a download on disk, also before the node's start. False while a repair runs.</summary>
    public bool MayHaveLeftoverDownload { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); } = true;

    /// <summary>Null until the group is first maintained.</summary>
    public WatchedDownload[]? WatchedDownloads { get; set; }

    /// <summary>Held while this node fetches a snapshot that a Raft entry will install later.</summary>
    public SemaphoreSlim SnapshotStagingLock { get; } = new(1);

    /// <summary>Times the disk during such a fetch.</summary>
    public DiskOperationTimer StagingDiskTimer { get; } = new();

    /// <summary>Held while a snapshot is fetched from the group's leader.</summary>
    public SemaphoreSlim SnapshotFetchLock { get; } = new(1);

    /// <summary>Delays the next snapshot fetch from another node of the site after one has failed.</summary>
    public RetryGate SnapshotFetchRetryGate { get; } = new(SnapshotFetch.NewBackoff());

    /// <summary>Does the same for snapshots that a Raft entry will install later.</summary>
    public RetryGate StagingRetries { get; } = new(SnapshotFetch.NewBackoff());

    /// <summary>The replacement of this node's diverged copy of the table, or null if none is under way.</summary>
    public DivergedTableReplacement? DivergedCopyReplacement { get; set; }

    /// <summary>Cancelled when the group is deleted, to abort any snapshot fetch in progress.</summary>
    public CancellationTokenSource DropCancellation { get; } = new();

    /// <summary>
    /// Cancels the group's snapshot fetches and waits for them to end. Then runs <paramref name="action"/> while new fetches are blocked.
    /// </summary>
    public async Task CancelFetchesAndRunAsync(Action action)
    {
        await DropCancellation.CancelAsync().ConfigureAwait(false);
        using SemaphoreScope staging = await SnapshotStagingLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        using SemaphoreScope fetch = await SnapshotFetchLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        await Task.Run(action, CancellationToken.None).ConfigureAwait(false);
    }
}

/// <summary>The replacement of a diverged table with one leader's snapshot, which can take several fetches.</summary>
/// <param name="StartedAt">The timestamp of the first fetch from that leader.</param>
internal sealed record DivergedTableReplacement(long LeaderNodeId, long StartedAt);
