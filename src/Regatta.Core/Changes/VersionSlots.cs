using System.Runtime.InteropServices;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>Writes keys and values to a changelog record, and remembers where they lie. Not thread-safe.</summary>
/// <param name="recordOffset">Where the record starts in the writer.</param>
internal sealed class VersionSlots(ByteWriter writer, int recordOffset)
{
    private const int MaxRetainedSlots = 256;

    private readonly List<VersionSlot> _slots = [];

    /// <summary>How often each key's put was replaced within the revision. Null if none was.</summary>
    private Dictionary<ReadOnlyMemory<byte>, int>? _replacedCounts;

    /// <param name="start">The writer's length before the put or copy that the key and value belong to.</param>
    public void Write(int start, ReadOnlySpan<byte> key, ReadOnlySpan<byte> value, in RecordHeader header)
    {
        writer.WriteBytes(key);
        int keyEnd = writer.Length - recordOffset;
        writer.WriteBytes(value);
        _slots.Add(new VersionSlot(
            start - recordOffset, (keyEnd - key.Length)..keyEnd, writer.Length - recordOffset, header.ModRevision,
            header.SeparateValueBytes));
    }

    /// <summary>Says that the oldest remaining put of the key is no version, because its own revision has replaced it.</summary>
    public void MarkReplaced(ReadOnlySpan<byte> key)
    {
        _replacedCounts ??= new(KeyComparer.Instance);
        CollectionsMarshal.GetValueRefOrAddDefault(_replacedCounts.GetAlternateLookup<ReadOnlySpan<byte>>(), key, out _)++;
    }

    /// <summary>The slots in the order of the record. They are valid until the next call of any member.</summary>
    public ReadOnlySpan<VersionSlot> GetVersions()
    {
        if (_replacedCounts is not null)
            _slots.RemoveAll(TakeReplacement);
        return CollectionsMarshal.AsSpan(_slots);
    }

    public void Clear()
    {
        _replacedCounts = null;
        _slots.Clear();
        if (_slots.Capacity > MaxRetainedSlots)
            _slots.Capacity = MaxRetainedSlots;
    }

    private bool TakeReplacement(VersionSlot slot)
    {
        var counts = _replacedCounts!.GetAlternateLookup<ReadOnlySpan<byte>>();
        ReadOnlySpan<byte> key = writer.Written[recordOffset..][slot.Key];
        if (!counts.TryGetValue(key, out int count) || count == 0)
            return false;
        counts[key] = count - 1;
        return true;
    }
}
