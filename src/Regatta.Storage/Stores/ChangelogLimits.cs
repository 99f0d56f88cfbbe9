namespace Regatta.Storage.Stores;

/// <summary>
/// Retention limits of a table's changelog (its recent changes). Revisions that exceed any limit are compacted; null means no limit. Each
/// node compacts independently: follower sites and watchers that need older revisions read another node or start from a snapshot.
/// </summary>
/// <param name="Revisions">Exact number of the newest revisions to keep; 1 or more.</param>
/// <param name="Bytes">
/// Bytes of changelog to keep; 0 or more. May be exceeded by up to <c>StorageOptions.ChangelogMarkBytes</c>, the granularity of compaction.
/// </param>
/// <param name="Age">
/// How long to keep a revision after this node has written it, by the wall clock. May be exceeded by the interval between two compactions,
/// at least one minute.
/// </param>
public sealed record ChangelogLimits(long? Revisions, long? Bytes, TimeSpan? Age)
{
    public static ChangelogLimits Unlimited { get; } = new(null, null, null);

    /// <summary>
    /// This revision and later ones are exempt from the count and age limits, but not from <see cref="Bytes"/>. Null if none is exempt.
    /// </summary>
    public long? Pinned { get; init; }

    /// <summary>The limits to use when the disk is running out of space: the size limit is divided by 16.</summary>
    public ChangelogLimits Tightened => this with { Bytes = Bytes / 16 };

    /// <summary>These limits with the count, size and age halved.</summary>
    internal ChangelogLimits Half => new((Revisions + 1) / 2, Bytes / 2, Age / 2);

    internal void Validate()
    {
        if (Revisions is < 1) throw new ArgumentOutOfRangeException(nameof(Revisions), Revisions, "must be 1 or more");
        if (Bytes is < 0) throw new ArgumentOutOfRangeException(nameof(Bytes), Bytes, "must be 0 or more");
        if (Age is { } age && age < TimeSpan.Zero) throw new ArgumentOutOfRangeException(nameof(Age), age, "must not be negative");
    }
}
