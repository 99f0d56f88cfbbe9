using System.Runtime.InteropServices;
using Regatta.Core;

namespace Regatta.Server.Events;

/// <param name="IndexInRevision">The zero-based index of the change within the revision. A range delete counts as one change.</param>
/// <param name="Value">Empty for a key that was deleted.</param>
/// <param name="CreateRevision">The key's create revision after the change, or 0 for a delete.</param>
/// <param name="Version">The key's version after the change, or 0 for a delete.</param>
/// <param name="PreviousModRevision">The key's mod revision before the change, or 0 if the key did not exist.</param>
internal readonly record struct WatchEvent(
    WatchedRevision RevisionInfo, int IndexInRevision, ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, long CreateRevision,
    long Version, long PreviousModRevision)
{
    // The approximate memory that an event uses in addition to its key and value, in bytes.
    private const int OverheadBytes = 80;

    // An event that waits in memory may keep a changelog record of up to this many times its own size.
    private const int MaxBufferRatio = 4;

    /// <summary>The id of the key's lease after the change, or 0 if it has none.</summary>
    public long Lease { get; init; }

    public long Revision => RevisionInfo.Number;

    public bool IsDelete => Version == 0;

    /// <summary>The key's record after the change. For a delete, only the key and the mod revision are set.</summary>
    public KeyRecord Record => new(Key, new RecordHeader(CreateRevision, Revision, Version) { LeaseId = Lease }, Value);

    /// <summary>
    /// The key's record before the change, or null if it was not requested or the key did not exist. If the record was compacted, only its
    /// key and mod revision are set, and its version is 0.
    /// </summary>
    public KeyRecord? Previous { get; init; }

    /// <summary>The approximate memory use of this event in bytes, excluding the previous value.</summary>
    internal int MemoryBytes => Key.Length + Value.Length + OverheadBytes;

    /// <summary>Copies the key and value if they are a small part of their changelog record, which they would keep in memory.</summary>
    internal WatchEvent WithoutLargeBuffer()
    {
        bool isSmallPart = MemoryMarshal.TryGetArray(Key, out ArraySegment<byte> key) && key.Array!.Length / MaxBufferRatio > MemoryBytes;
        return isSmallPart ? this with { Key = Key.ToArray(), Value = Value.ToArray() } : this;
    }
}
