using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// Reads a table's changelog (its recent changes) in revision order, in batches of limited size. Holds no resources between reads. Not
/// thread-safe.
/// </summary>
public interface IChangeReader
{
    /// <summary>
    /// Approximately how many bytes of the changelog this reader has not read yet. Unread records count even if they have since been
    /// compacted.
    /// </summary>
    long UnreadBytes { get; }

    /// <summary>
    /// Reads as many records as fit in <paramref name="maxBytes"/>. If any are available, at least one is returned, even if it is larger.
    /// </summary>
    /// <exception cref="TableClosedException">The store was closed.</exception>
    ChangelogRead Read(int maxBytes);
}

/// <summary>An encoded record from a table's changelog. Each revision is stored as one or more such records, called parts.</summary>
/// <param name="Part">
/// The part number. Part 0 holds the revision's changes. Later parts hold the keys removed by range deletes, or copies of replaced records.
/// See <see cref="Changes.ChangeCodec"/>.
/// </param>
public readonly record struct StoredChange(long Revision, int Part, ReadOnlyMemory<byte> Record);

public closed record ChangelogRead
{
    /// <summary>
    /// One or more changelog records. Their revisions are consecutive, except across a history break or a staged release.
    /// </summary>
    public sealed record Records(ImmutableArray<StoredChange> Items) : ChangelogRead;

    /// <summary>The reader has reached the table's newest revision; more records follow after further writes.</summary>
    public sealed record CaughtUp : ChangelogRead;

    /// <summary>The next revision was compacted: use a snapshot, or start at <paramref name="OldestRevision"/> or later.</summary>
    public sealed record Compacted(long OldestRevision) : ChangelogRead;
}
