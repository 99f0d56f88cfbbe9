namespace Regatta.Server.Catalogue;

/// <summary>
/// The revision from which a table, or the catalogue, is complete on this node: one that the leader site had when the fetch began. An
/// earlier state lacks data, and no client may see it. Thread-safe.
/// </summary>
/// <param name="revision">The first value of <see cref="Revision"/>.</param>
internal sealed class Arrival(long revision)
{
    /// <summary>The node has not heard the leader site's revision yet.</summary>
    public const long Unknown = long.MaxValue;

    private long _revision = revision;

    /// <summary>0 for a table that this site has created. Only decreases; <see cref="ArrivalStore"/> stores it first.</summary>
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
