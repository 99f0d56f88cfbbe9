namespace Regatta.Client;

/// <summary>A point in a table's history, after which a watch can begin. You can store it, and use it at any site.</summary>
/// <param name="Revision">0 is the point before the first write.</param>
/// <param name="Epoch">
/// Identifies the latest forced promotion, so that a node can refuse a position from another history. Null if you have only a revision.
/// </param>
public readonly record struct TablePosition(long Revision, long? Epoch = null)
{
    /// <summary>Identifies the deployment, so that a node can refuse a position of another one. Null if sessions are turned off.</summary>
    public Guid? HistoryId { get; init; }

    /// <summary>With <see cref="HistoryId"/>, tells the table from a recreated one of the same name.</summary>
    public long Incarnation { get; init; }
}

/// <summary>All keys with a prefix, at one revision.</summary>
/// <param name="Position">Pass it to <see cref="IKeyValueTable.WatchAsync"/> to get every later change.</param>
/// <param name="Entries">In the order of the keys' bytes.</param>
public sealed record TableListing(TablePosition Position, IReadOnlyList<TableEntry> Entries)
{
    /// <summary>The table's revision. It can be higher than that of every entry.</summary>
    public long Revision => Position.Revision;
}

/// <summary>All changes that one revision made to the watched keys.</summary>
/// <param name="Position">Pass it to <see cref="IKeyValueTable.WatchAsync"/> to continue after this revision.</param>
public sealed record ChangeSet(TablePosition Position, IReadOnlyList<TableChange> Changes)
{
    public long Revision => Position.Revision;
}

/// <summary>One key was written or deleted.</summary>
/// <param name="Entry">The key with its new value; null if the key was deleted.</param>
public sealed record TableChange(string Key, TableEntry? Entry);
