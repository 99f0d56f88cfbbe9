using System.Buffers.Binary;
using System.IO.Hashing;
using Microsoft.Win32.SafeHandles;
using Regatta.Storage.Files;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Stores one position for each key, cheaply enough for the write path: a change overwrites one record in place, and does not wait for the
/// disk. It survives a crash of the process at once, and a power loss after the next <see cref="Sync"/>. Thread-safe.
/// </summary>
/// <remarks>
/// Each record is <c>[XXH3 of the rest][key][position][tag]</c>, all 64 bits LE, so none spans two sectors. A damaged record counts as
/// missing, and the caller must be safe without it. The first change creates the file.
/// </remarks>
internal sealed class PositionFile : IDisposable
{
    private const int RecordBytes = 4 * sizeof(long);

    private readonly Lock _gate = new();
    private readonly Dictionary<long, (int Slot, TaggedPosition Value)> _records = [];
    private readonly Stack<int> _freeSlots = [];
    private readonly string _path;
    private SafeFileHandle? _file;
    private int _slotCount;
    private bool _isDirty;
    private bool _isDisposed;

    public PositionFile(string path)
    {
        _path = path;
        byte[] content = ReadOrDelete(path);
        for (; (_slotCount + 1) * RecordBytes <= content.Length; _slotCount++)
            Load(content.AsSpan(_slotCount * RecordBytes, RecordBytes));
        // A process that crashed can have left changes that are not synced.
        _isDirty = _records.Count > 0;
    }

    /// <summary>Called after each <see cref="Set"/>, on its thread. Must be cheap.</summary>
    public Action? Changed { get; set; }

    public TaggedPosition? Find(long key)
    {
        lock (_gate)
            return _records.TryGetValue(key, out var record) ? record.Value : null;
    }

    public List<(long Key, TaggedPosition Value)> List()
    {
        lock (_gate)
            return [.. _records.Select(static record => (record.Key, record.Value.Value))];
    }

    /// <summary>A new key stays missing if the file cannot take it, as on a full disk.</summary>
    /// <exception cref="IOException">The key has a record, which could not be overwritten.</exception>
    public void Set(long key, TaggedPosition value)
    {
        Span<byte> record = stackalloc byte[RecordBytes];
        BinaryPrimitives.WriteInt64LittleEndian(record[8..], key);
        BinaryPrimitives.WriteInt64LittleEndian(record[16..], value.Position);
        BinaryPrimitives.WriteInt64LittleEndian(record[24..], value.Tag);
        BinaryPrimitives.WriteUInt64LittleEndian(record, XxHash3.HashToUInt64(record[8..]));
        lock (_gate)
        {
            bool isNew = !_records.TryGetValue(key, out var old);
            int slot = isNew ? TakeFreeSlot() : old.Slot;
            try
            {
                Write(slot, record);
                _records[key] = (slot, value);
            }
            catch (IOException) when (isNew)
            {
                _freeSlots.Push(slot);
            }
        }

        Changed?.Invoke();
    }

    /// <summary>Durable when it returns, so that the record cannot come back for a later use of the key.</summary>
    /// <exception cref="IOException">The file cannot be written or synced.</exception>
    public void Remove(long key)
    {
        lock (_gate)
        {
            if (!_records.TryGetValue(key, out var record))
                return;
            Write(record.Slot, new byte[RecordBytes]);
            _records.Remove(key);
            _freeSlots.Push(record.Slot);
        }

        DurableFile.Sync(GetHandle(), _path);
    }

    /// <summary>Syncs the changes since the last call, if there are any. Does not block <see cref="Set"/>.</summary>
    /// <exception cref="IOException">The sync failed.</exception>
    public void Sync()
    {
        if (Interlocked.Exchange(ref _isDirty, false))
            DurableFile.Sync(GetHandle(), _path);
    }

    public void Dispose()
    {
        lock (_gate)
        {
            _isDisposed = true;
            _file?.Dispose();
        }
    }

    // A record that cannot be read now must not turn up later, next to a newer one for its key.
    private static byte[] ReadOrDelete(string path)
    {
        if (!File.Exists(path))
            return [];
        try
        {
            return File.ReadAllBytes(path);
        }
        catch (IOException)
        {
            File.Delete(path);
            return [];
        }
    }

    private void Load(ReadOnlySpan<byte> record)
    {
        if (BinaryPrimitives.ReadUInt64LittleEndian(record) != XxHash3.HashToUInt64(record[8..]))
        {
            _freeSlots.Push(_slotCount);
            return;
        }

        long position = BinaryPrimitives.ReadInt64LittleEndian(record[16..]);
        TaggedPosition value = new(position, Tag: BinaryPrimitives.ReadInt64LittleEndian(record[24..]));
        _records[BinaryPrimitives.ReadInt64LittleEndian(record[8..])] = (_slotCount, value);
    }

    private int TakeFreeSlot() => _freeSlots.TryPop(out int slot) ? slot : _slotCount++;

    private void Write(int slot, ReadOnlySpan<byte> record)
    {
        RandomAccess.Write(GetHandle(), record, (long)slot * RecordBytes);
        Volatile.Write(ref _isDirty, true);
    }

    private SafeFileHandle GetHandle()
    {
        lock (_gate)
        {
            ObjectDisposedException.ThrowIf(_isDisposed, this);
            return _file ??= File.OpenHandle(_path, FileMode.OpenOrCreate, FileAccess.ReadWrite, FileShare.ReadWrite);
        }
    }
}

/// <param name="Tag">What the position belongs to, such as the term of an index.</param>
internal readonly record struct TaggedPosition(long Position, long Tag);
