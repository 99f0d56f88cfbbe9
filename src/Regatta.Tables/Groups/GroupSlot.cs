using Regatta.Tables.State;

namespace Regatta.Tables.Groups;

/// <summary>
/// What a node holds for one Raft group across restarts of that group: the running instance, its storage and its locks. <c>Lock</c>
/// serializes starts, drops, restarts and stops.
/// </summary>
internal sealed class GroupSlot
{
    private volatile HostedGroup? _group;

    public SemaphoreSlim Lock { get; } = new(1);

    /// <summary>The running group, or null if the group is not running.</summary>
    public HostedGroup? Group
    {
        get => _group;
        set => _group = value;
    }

    /// <summary>The specification of the started group.</summary>
    public GroupSpec? Spec { get; set; }

    /// <summary>The table's storage. It stays open while the group is restarted.</summary>
    public StoredGroupState? State { get; set; }

    /// <summary>Held while this node fetches a snapshot that a Raft entry will install later.</summary>
    public SemaphoreSlim Staging { get; } = new(1);

    /// <summary>Held while a snapshot is fetched from the group's leader.</summary>
    public SemaphoreSlim Fetching { get; } = new(1);

    /// <summary>
    /// The timestamp at which this node began to replace its diverged copy of the table. Null if no replacement is under way.
    /// </summary>
    public long? OtherHistorySince { get; set; }

    /// <summary>Cancelled when the group is dropped, to end its fetches.</summary>
    public CancellationTokenSource Dropped { get; } = new();

    /// <summary>Cancels the group's fetches, then runs <paramref name="action"/> while no new one can start.</summary>
    public async Task EndFetchesAsync(Action action)
    {
        await Dropped.CancelAsync().ConfigureAwait(false);
        await Staging.WaitAsync(CancellationToken.None).ConfigureAwait(false);
        await Fetching.WaitAsync(CancellationToken.None).ConfigureAwait(false);
        try
        {
            await Task.Run(action, CancellationToken.None).ConfigureAwait(false);
        }
        finally
        {
            Fetching.Release();
            Staging.Release();
        }
    }
}
