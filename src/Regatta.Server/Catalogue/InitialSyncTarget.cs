namespace Regatta.Server.Catalogue;

/// <summary>
/// Holds the revision that this node must reach to finish its initial sync of a table or the catalogue. This target is the leader site's
/// revision at the start of the sync. Until then the local copy is incomplete, and clients cannot read it. Thread-safe.
/// </summary>
internal sealed class InitialSyncTarget(long targetRevision)
{
    /// <summary>The target until this node learns the leader site's revision. No table reaches it.</summary>
    public const long UnknownRevision = long.MaxValue;

    /// <summary>
    /// The target of a Raft group that might hold the keys of a lost table with the same id, which the leader site's revision cannot rule
    /// out. No table reaches it. It is below <see cref="UnknownRevision"/>, so a node that asks its peers takes it over.
    /// </summary>
    public const long ReusedGroupRevision = UnknownRevision - 1;

    private long _targetRevision = targetRevision;

    /// <summary>
    /// The revision that the table must reach before it is served, or 0 if this site created the table. The value only decreases, for
    /// example from <c>UnknownRevision</c> to the leader site's revision. <see cref="InitialSyncStore"/> persists each new value before
    /// setting it.
    /// </summary>
    public long TargetRevision
    {
        get => Volatile.Read(ref _targetRevision);
        set
        {
            if (Interlocked.Exchange(ref _targetRevision, value) != value)
                Changed.Raise();
        }
    }

    public WakeAllSignal Changed { get; } = new();
}
