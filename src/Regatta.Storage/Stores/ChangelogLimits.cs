namespace Regatta.Storage.Stores;

/// <summary>
/// The retention limits of a table's changelog. The oldest revisions are compacted when any limit is exceeded. Null means no limit.
/// </summary>
/// <remarks>
/// Each node compacts independently. A follower site or watcher that needs a compacted revision reads it from another node or starts from a
/// snapshot.
/// </remarks>
/// <param name="Revisions">The exact number of recent revisions to keep; 1 or more.</param>
/// <param name="Bytes">
/// The number of bytes to keep; 0 or more. Compaction works in steps of <c>StorageOptions.ChangelogMarkBytes</c>, so the limit can be
/// exceeded by that much.
/// </param>
/// <param name="Age">
/// How long to keep a revision after this node has written it. The limit can be exceeded by the interval between
/// compactions or by one minute, whichever is longer.
/// </param>
public sealed record ChangelogLimits(long? Revisions, long? Bytes, TimeSpan? Age)
{
    public static ChangelogLimits Unlimited { get; } = new(null, null, null);

    /// <summary>
    /// The oldest revision to keep regardless of the count and age limits, or null for none. The <see cref="Bytes"/> limit still applies.
    /// </summary>
    public long? PinnedRevision { get; init; }

    /// <summary>The limits to use when the disk is running out of space: the size limit is divided by 16.</summary>
    public ChangelogLimits ForLowDisk => this with { Bytes = Bytes / 16 };

    internal ChangelogLimits Half => new((Revisions + 1) / 2, Bytes / 2, Age / 2);

    internal void Validate()
    {
        if (Revisions is < 1) throw new ArgumentOutOfRangeException(nameof(Revisions), Revisions, "must be 1 or more");
        if (Bytes is < 0) throw new ArgumentOutOfRangeException(nameof(Bytes), Bytes, "must be 0 or more");
        if (Age is { } age && age < TimeSpan.Zero) throw new ArgumentOutOfRangeException(nameof(Age), age, "must not be negative");
    }
}
