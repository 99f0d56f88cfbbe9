namespace Regatta.Server.Catalogue;

/// <summary>
/// The revision at which this node's initial sync of a table, or of the catalogue, is complete. It is the leader site's revision from when
/// the sync began. Until the local copy reaches it, data is missing and clients cannot read the table. Thread-safe.
/// </summary>
/// <param name="revision">The initial value of <see cref="Revision"/>.</param>
internal sealed class Arrival(long revision)
{
    /// <summary>The value used until this node learns the leader site's revision.</summary>
    public const long Unknown = long.MaxValue;

    private long _revision = revision;

    /// <summary>
    /// The revision that the table must reach before it is served, or 0 if this site created the table. It only decreases, and
    /// <see cref="ArrivalStore"/> persists a new value before setting it.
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
