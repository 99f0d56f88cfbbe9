namespace Regatta.Core;

/// <summary>The metadata that is stored with a value.</summary>
/// <param name="CreateRevision">Revision that created the key; a key that is deleted and put again gets a new one.</param>
/// <param name="ModRevision">Revision of the last put to the key.</param>
/// <param name="Version">Number of puts since the key was created; 1 for the first.</param>
public readonly record struct RecordHeader(long CreateRevision, long ModRevision, long Version)
{
    /// <summary>The id of the key's lease, or 0 if it has none. The key is deleted when the lease ends.</summary>
    public long Lease { get; init; }
}

/// <summary>A key with its value. <see cref="Value"/> is empty if only keys were requested.</summary>
public sealed record KeyRecord(ReadOnlyMemory<byte> Key, RecordHeader Header, ReadOnlyMemory<byte> Value);

/// <summary>A record that is imported from another store to populate a new table.</summary>
/// <param name="LeaseTtl">Time to live of the record's lease, in seconds; 0 if it has none.</param>
public readonly record struct ImportedRecord(KeyRecord Record, long LeaseTtl);
