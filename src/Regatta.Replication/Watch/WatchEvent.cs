using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>A put or delete of one key, as a watch reports it.</summary>
/// <param name="In">The revision in which the change was made.</param>
/// <param name="Position">Index of the change within the revision, from 0; a range delete is one change.</param>
/// <param name="Value">Empty for a key that was deleted.</param>
/// <param name="CreateRevision">The key's create revision after the change; 0: the key was deleted.</param>
/// <param name="Version">The key's version after the change; 0: the key was deleted.</param>
/// <param name="Replaced">Mod revision of the previous record; 0: there was none.</param>
public readonly record struct WatchEvent(
    WatchedRevision In, int Position, ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, long CreateRevision, long Version,
    long Replaced)
{
    // The approximate memory that an event uses in addition to its key and value, in bytes.
    private const int Overhead = 80;

    /// <summary>The key's lease after the change; 0: none.</summary>
    public long Lease { get; init; }

    public long Revision => In.Number;

    public bool IsDelete => Version == 0;

    /// <summary>The key after the change; for a deleted key, only its name and the revision.</summary>
    public KeyRecord Record => new(Key, new RecordHeader(CreateRevision, Revision, Version) { Lease = Lease }, Value);

    /// <summary>
    /// The previous record if it was requested; null: there was none. If it was compacted, only its mod revision is known, and its version
    /// is 0.
    /// </summary>
    public KeyRecord? Previous { get; init; }

    /// <summary>Approximate memory, without the previous value.</summary>
    internal int Bytes => Key.Length + Value.Length + Overhead;
}
