namespace Regatta.Core;

public readonly record struct RecordHeader(long CreateRevision, long ModRevision, long Version)
{
    /// <summary>The id of the key's lease, or 0 if it has none.</summary>
    public long LeaseId { get; init; }

    /// <summary>
    /// The length of the value if the store keeps it apart from the key, otherwise 0. Only the headers of current records have it.
    /// <c>Equals</c> ignores it, because it can differ between nodes.
    /// </summary>
    public int SeparateValueBytes { get; init; }

    public bool Equals(RecordHeader other) =>
        (CreateRevision, ModRevision, Version, LeaseId) == (other.CreateRevision, other.ModRevision, other.Version, other.LeaseId);

    public override int GetHashCode() => HashCode.Combine(CreateRevision, ModRevision, Version, LeaseId);
}

/// <summary>A key with its value. <see cref="Value"/> is empty if only keys were requested.</summary>
public sealed record KeyRecord(ReadOnlyMemory<byte> Key, RecordHeader Header, ReadOnlyMemory<byte> Value);

/// <summary>A record that is imported from another store to populate a new table.</summary>
/// <param name="LeaseTtl">Time to live of the record's lease, in seconds; 0 if it has none.</param>
public readonly record struct ImportedRecord(KeyRecord Record, long LeaseTtl);
