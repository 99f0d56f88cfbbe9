namespace Regatta.Server.Catalogue;

/// <summary>
/// The revision that this node's copy of a table (or of the catalogue) must reach before clients can read it. It is a revision that the
/// leader site had when copying began; earlier states are missing data. Thread-safe.
/// </summary>
/// <param name="revision">The first value of <see cref="Revision"/>.</param>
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
