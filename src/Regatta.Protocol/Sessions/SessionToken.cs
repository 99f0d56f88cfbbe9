using System.Buffers.Binary;
using System.Buffers.Text;
using System.Diagnostics.CodeAnalysis;
using System.IO.Hashing;
using Grpc.Core;

namespace Regatta.Protocol.Sessions;

/// <summary>
/// A token that clients pass from call to call to get read-your-writes and monotonic reads at any node. For each table that the client has
/// used, it records the highest revision seen. Clients treat it as an opaque string. Immutable and thread-safe.
/// </summary>
/// <remarks>
/// <para>Merging two tokens keeps the newer entry for each table, and is commutative, associative and idempotent.</para>
/// <para>
/// The string is base64url without padding. It encodes the format version (1), followed by one section per history ID (the random ID of a
/// deployment). A section starts with <c>[history ID, 16 bytes][entry count, varint]</c>. Its entries follow, sorted by epoch and
/// hash, each as <c>[XXH3-64 of the name, 8 bytes][creation number, varint][revision, varint]</c>. Fixed-size fields are big-endian.
/// </para>
/// <para>
/// An epoch marker, <c>[epoch, 8 bytes][0][epoch, varint]</c>, gives the epoch of the entries after it. It has the form of an entry.
/// </para>
/// <para>
/// <see cref="Join"/> can add a second entry for a table, which holds the lowest revision among the joined tokens. In that entry, the bits
/// of the name hash and of the revision are inverted.
/// </para>
/// </remarks>
public sealed partial class SessionToken
{
    /// <summary>The gRPC metadata key that carries a session token in request headers and response trailers.</summary>
    public const string MetadataName = "regatta-session";

    /// <summary>The maximum length of an encoded token, in characters.</summary>
    public const int MaxLength = 1024;

    private const byte EncodingVersion = 1;
    private const int HistoryIdBytes = 16;
    private const int NameHashBytes = 8;
    private const int MaxVarintBytes = 9;
    private const int MaxEncodedBytes = MaxLength / 4 * 3;

    private const int MaxMarkerBytes = NameHashBytes + 1 + MaxVarintBytes;

    // The maximum growth of a token when a table's entry changes: both of its numbers grow, and it needs a new epoch marker.
    private const int MaxBytesPerUpdate = MaxVarintBytes + MaxVarintBytes + MaxMarkerBytes;

    // The same for a new table, which might also be the first one with its history ID.
    private const int MaxBytesPerTable = HistoryIdBytes + MaxVarintBytes + NameHashBytes + MaxBytesPerUpdate;

    private readonly SortedList<TableKey, SeenTable> _tables;

    // Caches the encoded token. No lock is needed, because racing threads store equal values.
    private Metadata.Entry? _cachedMetadataEntry;

    // The tables and epoch markers, in the order of the encoding.
    private readonly List<EncodedEntry> _encodedEntries;

    private readonly int _encodedSize;

    private SessionToken(SortedList<TableKey, SeenTable> entries)
    {
        _tables = entries;
        _encodedEntries = ToEncodedEntries(entries);
        _encodedSize = ComputeSize();
    }

    /// <summary>The token of a new session.</summary>
    public static SessionToken Empty { get; } = new([]);

    /// <summary>The token as a gRPC header or trailer.</summary>
    public Metadata.Entry Entry => _cachedMetadataEntry ??= new Metadata.Entry(MetadataName, ToString());

    /// <summary>The number of table entries in the token. A table name that was seen in several deployments counts once for each.</summary>
    public int Count => _tables.Count;

    /// <summary>Parses an encoded token. An empty string yields the empty token, which starts a new session.</summary>
    /// <returns>False if the text is invalid or uses a newer format version; <paramref name="problem"/> says why.</returns>
    public static bool TryParse(
        ReadOnlySpan<char> text, [NotNullWhen(true)] out SessionToken? token, [NotNullWhen(false)] out string? problem)
    {
        token = null;
        problem = null;
        if (text.IsEmpty)
        {
            token = Empty;
            return true;
        }

        Span<byte> bytes = stackalloc byte[MaxEncodedBytes];
        if (text.Length > MaxLength)
            problem = $"it has {text.Length} characters, and a token has at most {MaxLength}";
        else if (Base64Url.DecodeFromChars(text, bytes, out _, out int length) != System.Buffers.OperationStatus.Done)
            problem = "it is not base64url";
        else if (bytes[0] != EncodingVersion)
            problem = $"its version is {bytes[0]}, and this node reads version {EncodingVersion}";
        else if (ReadEntries(bytes[1..length]) is { } entries)
            token = new SessionToken(entries);
        else
            problem = "it was truncated or changed";
        return token is not null;
    }

    /// <summary>Returns the token's entry for the given table and history ID, or null if there is none.</summary>
    public SeenTable? Find(Guid history, ReadOnlySpan<byte> table) =>
        _tables.TryGetValue(new TableKey(history, HashName(table)), out SeenTable entry) ? entry : null;

    /// <summary>Returns the highest <see cref="SeenTable.Epoch"/> among the tables of a deployment, or 0 if there is none.</summary>
    public long FindLatestEpoch(Guid history)
    {
        long latest = 0;
        for (int i = 0; i < _tables.Count; i++)
        {
            SeenTable table = _tables.GetValueAtIndex(i);
            if (table.History == history)
                latest = Math.Max(latest, table.Epoch);
        }

        return latest;
    }

    /// <summary>
    /// Checks whether the session has seen a table of this name in a different deployment than the one that <c>history</c> identifies.
    /// </summary>
    /// <returns>The other deployment's history ID, or null if there is none.</returns>
    public Guid? OtherHistory(Guid history, ReadOnlySpan<byte> table)
    {
        ulong nameHash = HashName(table);
        foreach (TableKey key in _tables.Keys)
        {
            if (key.NameHash == nameHash && key.History != history)
                return key.History;
        }

        return null;
    }

    /// <summary>
    /// Whether an entry for the table can be added or updated without exceeding the token's size limit. Assumes the largest possible entry.
    /// </summary>
    public bool HasRoomFor(Guid history, ReadOnlySpan<byte> table) =>
        _encodedSize + (Find(history, table) is null ? MaxBytesPerTable : MaxBytesPerUpdate) <= MaxEncodedBytes;

    /// <summary>
    /// Returns a token that includes the given entry for a table. If the table already has a newer entry, that one is kept.
    /// </summary>
    public SessionToken With(ReadOnlySpan<byte> table, in SeenTable seen)
    {
        TableKey key = new(seen.History, HashName(table));
        bool exists = _tables.TryGetValue(key, out SeenTable existing);
        SeenTable newest = exists ? SeenTable.Max(existing, seen) : seen;
        // Fast path: most calls see nothing new.
        return exists && newest == existing ? this : new SessionToken(new SortedList<TableKey, SeenTable>(_tables) { [key] = newest });
    }

    /// <summary>
    /// Returns a copy of this token in which the given entry replaces all entries for the table, even newer ones. For example, this lets a
    /// session continue after the client has been told that its table was deleted.
    /// </summary>
    public SessionToken Instead(ReadOnlySpan<byte> table, in SeenTable seen)
    {
        ulong nameHash = HashName(table);
        SortedList<TableKey, SeenTable> entries = new(_tables);
        foreach (TableKey key in _tables.Keys.Where(key => key.NameHash == nameHash || key.NameHash == ~nameHash))
            entries.Remove(key);
        entries.Add(new TableKey(seen.History, nameHash), seen);
        return new SessionToken(entries);
    }

    /// <summary>Returns a token with the entries of both tokens. If both have an entry for a table, the newer one is kept.</summary>
    public SessionToken Merge(SessionToken other)
    {
        if (Count == 0 || other.Count == 0)
            return Count == 0 ? other : this;
        SortedList<TableKey, SeenTable> entries = new(_tables);
        foreach ((TableKey key, SeenTable entry) in other._tables)
            entries[key] = entries.TryGetValue(key, out SeenTable existing) ? SeenTable.Max(existing, entry) : entry;
        DropTablesUnknownTo(this, entries);
        DropTablesUnknownTo(other, entries);
        return new SessionToken(entries);
    }

    /// <summary>
    /// Merges the tokens of two different sessions. If a history break might lie between their revisions of a table, the result keeps the
    /// lower revision as well as the higher one. A node can then check whether the break discarded writes that one of the sessions saw. See
    /// <see cref="FindLowest"/>.
    /// </summary>
    public SessionToken Join(SessionToken other)
    {
        SortedList<TableKey, SeenTable> lowestEntries = [];
        foreach ((TableKey key, SeenTable entry) in other._tables)
        {
            if (entry.Number != SeenTable.NoIncarnation && _tables.TryGetValue(key, out SeenTable local) && local != entry
                && Math.Max(local.Revision, entry.Revision) >= SeenTable.LowestBreak)
            {
                // We want later merges to keep the lowest revision, but Merge keeps the highest value. So store long.MaxValue minus the
                // revision.
                long complement = long.MaxValue - GetLowestRevision(local, entry);
                lowestEntries.Add(key with { NameHash = ~key.NameHash }, new SeenTable(key.History, SeenTable.NoIncarnation, complement));
            }
        }

        return Merge(other).Merge(new SessionToken(lowestEntries));
    }

    /// <summary>
    /// Returns the table's lowest revision among the tokens that <see cref="Join"/> combined into this one. That revision is kept only if a
    /// history break might lie between the tokens. Returns null if it was not kept, or if <see cref="Instead"/> has since replaced the
    /// table's entry.
    /// </summary>
    public long? FindLowest(Guid history, ReadOnlySpan<byte> table) =>
        _tables.TryGetValue(new TableKey(history, ~HashName(table)), out SeenTable entry) ? long.MaxValue - entry.Revision : null;

    /// <summary>
    /// Encodes the token as a string. The result is at most <see cref="MaxLength"/> characters long, provided that the caller checked
    /// <see cref="HasRoomFor"/> before adding each table.
    /// </summary>
    public override string ToString()
    {
        if (Count == 0)
            return "";
        byte[] bytes = new byte[_encodedSize];
        bytes[0] = EncodingVersion;
        int offset = 1;
        for (int i = 0; i < _encodedEntries.Count; i++)
        {
            (TableKey key, long number, long revision) = _encodedEntries[i];
            if (StartsSection(i))
            {
                key.History.TryWriteBytes(bytes.AsSpan(offset), bigEndian: true, out _);
                offset += HistoryIdBytes;
                offset += WriteVarint(bytes.AsSpan(offset), _encodedEntries.Count(other => other.Key.History == key.History));
            }

            BinaryPrimitives.WriteUInt64BigEndian(bytes.AsSpan(offset), key.NameHash);
            offset += NameHashBytes;
            offset += WriteVarint(bytes.AsSpan(offset), number);
            offset += WriteVarint(bytes.AsSpan(offset), revision);
        }

        return Base64Url.EncodeToString(bytes.AsSpan(0, offset));
    }

    /// <summary>Returns the table's entry, or null unless the token has seen that table in exactly one deployment.</summary>
    internal SeenTable? Find(ReadOnlySpan<byte> table)
    {
        if (OtherHistory(Guid.Empty, table) is not { } history || OtherHistory(history, table) is not null)
            return null;
        return Find(history, table) is { Number: not SeenTable.NoIncarnation } seen ? seen : null;
    }

    /// <summary>Returns a token with only this token's entries for one table.</summary>
    internal SessionToken Only(ReadOnlySpan<byte> table)
    {
        ulong nameHash = HashName(table);
        SortedList<TableKey, SeenTable> entries = [];
        foreach ((TableKey key, SeenTable entry) in _tables)
        {
            bool isNeededMarker = IsDropMarker(key) && MayHaveDropped(key.History, table);
            if (key.NameHash == nameHash || key.NameHash == ~nameHash || isNeededMarker)
                entries.Add(key, entry);
        }

        return new SessionToken(entries);
    }

    private static ulong HashName(ReadOnlySpan<byte> table) => XxHash3.HashToUInt64(table);

    /// <summary>Returns 0, which precedes every break, if the older entry has the higher revision: its history was then lost.</summary>
    private static long GetLowestRevision(in SeenTable left, in SeenTable right)
    {
        long lowest = Math.Min(left.Revision, right.Revision);
        bool isOlderHistoryLost = left.Epoch != right.Epoch && SeenTable.Max(left, right).Revision == lowest;
        return isOlderHistoryLost ? 0 : lowest;
    }

    private static List<EncodedEntry> ToEncodedEntries(SortedList<TableKey, SeenTable> tables)
    {
        KeyValuePair<TableKey, SeenTable>[] sorted = [.. tables];
        Array.Sort(sorted, static (left, right) =>
            (left.Key.History, left.Value.Epoch, left.Key.NameHash).CompareTo((right.Key.History, right.Value.Epoch, right.Key.NameHash)));
        List<EncodedEntry> entries = new(sorted.Length + 1);
        SeenTable previous = default;
        foreach ((TableKey key, SeenTable table) in sorted)
        {
            if (table.Epoch > 0 && (table.History, table.Epoch) != (previous.History, previous.Epoch))
                entries.Add(EncodedEntry.MarkerOf(key.History, table.Epoch));
            entries.Add(new EncodedEntry(key, table.Number, table.Revision));
            previous = table;
        }

        return entries;
    }

    private bool StartsSection(int index) => index == 0 || _encodedEntries[index].Key.History != _encodedEntries[index - 1].Key.History;

    private int ComputeSize()
    {
        int size = 1;
        for (int i = 0; i < _encodedEntries.Count; i++)
        {
            if (StartsSection(i))
                size += HistoryIdBytes + GetVarintSize(_encodedEntries.Count);
            size += NameHashBytes + GetVarintSize(_encodedEntries[i].Number) + GetVarintSize(_encodedEntries[i].Revision);
        }

        return size;
    }

    private static SortedList<TableKey, SeenTable>? ReadEntries(ReadOnlySpan<byte> bytes)
    {
        SortedList<TableKey, SeenTable> entries = [];
        while (!bytes.IsEmpty)
        {
            if (!TryReadSection(ref bytes, entries))
                return null;
        }

        return entries;
    }

    private static bool TryReadSection(ref ReadOnlySpan<byte> bytes, SortedList<TableKey, SeenTable> tables)
    {
        if (bytes.Length < HistoryIdBytes)
            return false;
        Guid history = new(bytes[..HistoryIdBytes], bigEndian: true);
        bytes = bytes[HistoryIdBytes..];
        if (!TryReadVarint(ref bytes, out long entryCount) || entryCount == 0)
            return false;
        for (long epoch = 0; entryCount > 0; entryCount--)
        {
            if (ReadEntry(ref bytes, history) is not { } entry)
                return false;
            if (entry.IsMarker)
            {
                epoch = entry.Revision;
                continue;
            }

            SeenTable table = new(history, entry.Number, entry.Revision) { Epoch = entry.Number == SeenTable.NoIncarnation ? 0 : epoch };
            if (!tables.TryAdd(entry.Key, table))
                return false;
        }

        return true;
    }

    private static EncodedEntry? ReadEntry(ref ReadOnlySpan<byte> bytes, Guid history)
    {
        if (bytes.Length < NameHashBytes)
            return null;
        TableKey key = new(history, BinaryPrimitives.ReadUInt64BigEndian(bytes));
        bytes = bytes[NameHashBytes..];
        if (TryReadVarint(ref bytes, out long number) && TryReadVarint(ref bytes, out long revision))
            return new EncodedEntry(key, number, revision);
        return null;
    }

    private static int GetVarintSize(long value)
    {
        int width = 1;
        for (; value > 0x7F; value >>= 7)
            width++;
        return width;
    }

    private static int WriteVarint(Span<byte> destination, long value)
    {
        int offset = 0;
        for (; value > 0x7F; value >>= 7)
            destination[offset++] = (byte)(value | 0x80);
        destination[offset++] = (byte)value;
        return offset;
    }

    // Reads a varint. Values range from 0 to 2^63-1 and take at most nine bytes.
    private static bool TryReadVarint(ref ReadOnlySpan<byte> bytes, out long value)
    {
        value = 0;
        for (int offset = 0; offset < bytes.Length && offset < MaxVarintBytes; offset++)
        {
            value |= (long)(bytes[offset] & 0x7F) << (7 * offset);
            if ((bytes[offset] & 0x80) != 0)
                continue;
            bytes = bytes[(offset + 1)..];
            return true;
        }

        return false;
    }

    /// <summary>A table or an epoch marker.</summary>
    private readonly record struct EncodedEntry(TableKey Key, long Number, long Revision)
    {
        public bool IsMarker => this == MarkerOf(Key.History, Revision);

        public static EncodedEntry MarkerOf(Guid history, long epoch) => new(new(history, (ulong)epoch), SeenTable.NoIncarnation, epoch);
    }

    /// <summary>
    /// Identifies a table in a token by the leader site's history id and a hash of the table's name. Hashing keeps the token small even
    /// with many long names.
    /// </summary>
    private readonly record struct TableKey(Guid History, ulong NameHash) : IComparable<TableKey>
    {
        public int CompareTo(TableKey other)
        {
            int order = History.CompareTo(other.History);
            return order != 0 ? order : NameHash.CompareTo(other.NameHash);
        }
    }
}
