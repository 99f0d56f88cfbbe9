namespace Regatta.Server.Catalogue;

/// <summary>
/// Holds the revision that this node must reach to finish its initial sync of a table or the catalogue. This target is the leader site's
/// revision at the start of the sync. Until then the local copy is incomplete, and clients cannot read it. Thread-safe.
/// </summary>
/// <param name="revision">The initial value of <see cref="Revision"/>.</param>
internal sealed class Arrival(long revision)
{
    /// <summary>
    /// The value of <c>Revision</c> until this node learns the leader site's revision. No table reaches it, so the initial sync cannot
    /// finish before then.
    /// </summary>
    public const long Unknown = long.MaxValue;

    private long _revision = revision;

    /// <summary>
    /// The revision that the table must reach before it is served, or 0 if this site created the table. The value only decreases, for
    /// example from <c>Unknown</c> to the leader site's revision. <see cref="ArrivalStore"/> persists each new value before setting it.
    /// </summary>
    public long Revision
    {
        get => Volatile.Read(ref _revision);
        set
        {
            if (Interlocked.Exchange(ref _revision, value) != value)
                Changed.Raise();
        }
    }

    public Signal Changed { get; } = new();
}
