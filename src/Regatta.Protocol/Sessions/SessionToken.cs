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
/// deployment). A section starts with <c>[history ID, 16 bytes][table count, varint]</c>. Its tables follow in sorted order, each as
/// <c>[XXH3-64 of the name, 8 bytes][creation number, varint][revision, varint]</c>. Fixed-size fields are big-endian.
/// </para>
/// <para>
/// <see cref="Join"/> can add a second entry for a table, which holds the lowest revision among the joined tokens. In that entry, the bits
/// of the name hash and of the revision are inverted.
/// </para>
/// </remarks>
public sealed class SessionToken
{
    /// <summary>The gRPC metadata key that carries a session token in request headers and response trailers.</summary>
    public const string MetadataName = "regatta-session";

    /// <summary>The maximum length of an encoded token, in characters.</summary>
    public const int MaxLength = 1024;

    private const byte Version = 1;
    private const int HistoryBytes = 16;
    private const int NameBytes = 8;
    private const int MaxVarint = 9;
    private const int MaxBytes = MaxLength / 4 * 3;

    // The maximum number of bytes that one table adds to an encoded token. This includes a history ID and a table count, in case the table
    // is the first one with that history ID.
    private const int MaxEntryBytes = HistoryBytes + MaxVarint + NameBytes + MaxVarint + MaxVarint;

    private readonly SortedList<Key, SeenTable> _seen;

    // Caches the encoded token. No lock is needed, because racing threads store equal values.
    private Metadata.Entry? _entry;

    private readonly int _size;

    private SessionToken(SortedList<Key, SeenTable> seen)
    {
        _seen = seen;
        _size = Size();
    }

    /// <summary>The token of a new session.</summary>
    public static SessionToken Empty { get; } = new([]);

    /// <summary>The token as a gRPC header or trailer.</summary>
    public Metadata.Entry Entry => _entry ??= new Metadata.Entry(MetadataName, ToString());

    /// <summary>The number of table entries in the token. A table name that was seen in several deployments counts once for each.</summary>
    public int Count => _seen.Count;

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

        Span<byte> bytes = stackalloc byte[MaxBytes];
        if (text.Length > MaxLength)
            problem = $"it has {text.Length} characters, and a token has at most {MaxLength}";
        else if (Base64Url.DecodeFromChars(text, bytes, out _, out int length) != System.Buffers.OperationStatus.Done)
            problem = "it is not base64url";
        else if (bytes[0] != Version)
            problem = $"its version is {bytes[0]}, and this node reads version {Version}";
        else if (Read(bytes[1..length]) is { } seen)
            token = new SessionToken(seen);
        else
            problem = "it was truncated or changed";
        return token is not null;
    }

    /// <summary>Returns the token's entry for the given table and history ID, or null if there is none.</summary>
    public SeenTable? Find(Guid history, ReadOnlySpan<byte> table) =>
        _seen.TryGetValue(new Key(history, NameOf(table)), out SeenTable seen) ? seen : null;

    /// <summary>
    /// Checks whether the session has seen a table of this name in a different deployment than the one that <c>history</c> identifies.
    /// </summary>
    /// <returns>The other deployment's history ID, or null if there is none.</returns>
    public Guid? OtherHistory(Guid history, ReadOnlySpan<byte> table)
    {
        ulong name = NameOf(table);
        foreach (Key key in _seen.Keys)
        {
            if (key.Name == name && key.History != history)
                return key.History;
        }

        return null;
    }

    /// <summary>
    /// Whether an entry for the table can be added or updated without exceeding the token's size limit. Assumes the largest possible entry.
    /// </summary>
    public bool HasRoomFor(Guid history, ReadOnlySpan<byte> table) =>
        _size + (Find(history, table) is null ? MaxEntryBytes : MaxVarint + MaxVarint) <= MaxBytes;

    /// <summary>
    /// Returns a token that includes the given entry for a table. If the table already has a newer entry, that one is kept.
    /// </summary>
    public SessionToken With(ReadOnlySpan<byte> table, in SeenTable seen)
    {
        Key key = new(seen.History, NameOf(table));
        bool isKnown = _seen.TryGetValue(key, out SeenTable before);
        SeenTable later = isKnown ? SeenTable.Later(before, seen) : seen;
        // Fast path: most calls see nothing new.
        return isKnown && later == before ? this : new SessionToken(new SortedList<Key, SeenTable>(_seen) { [key] = later });
    }

    /// <summary>
    /// Returns a copy of this token in which the given entry replaces all entries for the table, even newer ones. For example, this lets a
    /// session continue after the client has been told that its table was deleted.
    /// </summary>
    public SessionToken Instead(ReadOnlySpan<byte> table, in SeenTable seen)
    {
        ulong name = NameOf(table);
        SortedList<Key, SeenTable> all = new(_seen);
        foreach (Key key in _seen.Keys.Where(key => key.Name == name || key.Name == ~name))
            all.Remove(key);
        all.Add(new Key(seen.History, name), seen);
        return new SessionToken(all);
    }

    /// <summary>Returns a token with the entries of both tokens. If both have an entry for a table, the newer one is kept.</summary>
    public SessionToken Merge(SessionToken other)
    {
        if (Count == 0 || other.Count == 0)
            return Count == 0 ? other : this;
        SortedList<Key, SeenTable> all = new(_seen);
        foreach ((Key key, SeenTable seen) in other._seen)
            all[key] = all.TryGetValue(key, out SeenTable before) ? SeenTable.Later(before, seen) : seen;
        return new SessionToken(all);
    }

    /// <summary>
    /// Merges the tokens of two different sessions. If a history break might lie between their revisions of a table, the result keeps the
    /// lower revision as well as the higher one. A node can then check whether the break discarded writes that one of the sessions saw. See
    /// <see cref="FindLowest"/>.
    /// </summary>
    public SessionToken Join(SessionToken other)
    {
        SortedList<Key, SeenTable> notes = [];
        foreach ((Key key, SeenTable seen) in other._seen)
        {
            if (seen.Number != SeenTable.NoIncarnation && _seen.TryGetValue(key, out SeenTable own) && own != seen
                && Math.Max(own.Revision, seen.Revision) >= SeenTable.LowestBreak)
            {
                // We want later merges to keep the lowest revision, but Merge keeps the highest value. So store long.MaxValue minus the
                // revision.
                long complement = long.MaxValue - Math.Min(own.Revision, seen.Revision);
                notes.Add(key with { Name = ~key.Name }, new SeenTable(key.History, SeenTable.NoIncarnation, complement));
            }
        }

        return Merge(other).Merge(new SessionToken(notes));
    }

    /// <summary>
    /// Returns the table's lowest revision among the tokens that <see cref="Join"/> combined into this one. That revision is kept only if a
    /// history break might lie between the tokens. Returns null if it was not kept, or if <see cref="Instead"/> has since replaced the
    /// table's entry.
    /// </summary>
    public long? FindLowest(Guid history, ReadOnlySpan<byte> table) =>
        _seen.TryGetValue(new Key(history, ~NameOf(table)), out SeenTable note) ? long.MaxValue - note.Revision : null;

    /// <summary>
    /// Encodes the token as a string. The result is at most <see cref="MaxLength"/> characters long, provided that the caller checked
    /// <see cref="HasRoomFor"/> before adding each table.
    /// </summary>
    public override string ToString()
    {
        if (Count == 0)
            return "";
        byte[] bytes = new byte[1 + (Count * MaxEntryBytes)];
        bytes[0] = Version;
        int at = 1;
        for (int i = 0; i < Count; i++)
        {
            Key key = _seen.GetKeyAtIndex(i);
            if (i == 0 || key.History != _seen.GetKeyAtIndex(i - 1).History)
            {
                key.History.TryWriteBytes(bytes.AsSpan(at), bigEndian: true, out _);
                at += HistoryBytes;
                at += Write(bytes.AsSpan(at), _seen.Keys.Count(other => other.History == key.History));
            }

            BinaryPrimitives.WriteUInt64BigEndian(bytes.AsSpan(at), key.Name);
            at += NameBytes;
            SeenTable seen = _seen.GetValueAtIndex(i);
            at += Write(bytes.AsSpan(at), seen.Number);
            at += Write(bytes.AsSpan(at), seen.Revision);
        }

        return Base64Url.EncodeToString(bytes.AsSpan(0, at));
    }

    private static ulong NameOf(ReadOnlySpan<byte> table) => XxHash3.HashToUInt64(table);

    private int Size()
    {
        int size = 1;
        Guid history = default;
        for (int i = 0; i < Count; i++)
        {
            (Key key, SeenTable seen) = (_seen.GetKeyAtIndex(i), _seen.GetValueAtIndex(i));
            if (i == 0 || key.History != history)
                size += HistoryBytes + Width(Count);
            history = key.History;
            size += NameBytes + Width(seen.Number) + Width(seen.Revision);
        }

        return size;
    }

    private static SortedList<Key, SeenTable>? Read(ReadOnlySpan<byte> bytes)
    {
        SortedList<Key, SeenTable> seen = [];
        while (!bytes.IsEmpty)
        {
            if (bytes.Length < HistoryBytes)
                return null;
            Guid history = new(bytes[..HistoryBytes], bigEndian: true);
            bytes = bytes[HistoryBytes..];
            if (!TryRead(ref bytes, out long tables) || tables == 0)
                return null;
            for (; tables > 0; tables--)
            {
                if (bytes.Length < NameBytes)
                    return null;
                Key key = new(history, BinaryPrimitives.ReadUInt64BigEndian(bytes));
                bytes = bytes[NameBytes..];
                if (!TryRead(ref bytes, out long number) || !TryRead(ref bytes, out long revision)
                    || !seen.TryAdd(key, new SeenTable(history, number, revision)))
                    return null;
            }
        }

        return seen;
    }

    private static int Width(long value)
    {
        int width = 1;
        for (; value > 0x7F; value >>= 7)
            width++;
        return width;
    }

    private static int Write(Span<byte> into, long value)
    {
        int at = 0;
        for (; value > 0x7F; value >>= 7)
            into[at++] = (byte)(value | 0x80);
        into[at++] = (byte)value;
        return at;
    }

    // Reads a varint. Values range from 0 to 2^63-1 and take at most nine bytes.
    private static bool TryRead(ref ReadOnlySpan<byte> bytes, out long value)
    {
        value = 0;
        for (int at = 0; at < bytes.Length && at < MaxVarint; at++)
        {
            value |= (long)(bytes[at] & 0x7F) << (7 * at);
            if ((bytes[at] & 0x80) != 0)
                continue;
            bytes = bytes[(at + 1)..];
            return true;
        }

        return false;
    }

    /// <summary>
    /// Identifies a table in a token by the leader site's history id and a hash of the table's name. Hashing keeps the token small even
    /// with many long names.
    /// </summary>
    private readonly record struct Key(Guid History, ulong Name) : IComparable<Key>
    {
        public int CompareTo(Key other)
        {
            int histories = History.CompareTo(other.History);
            return histories != 0 ? histories : Name.CompareTo(other.Name);
        }
    }
}
