using System.Buffers.Binary;
using System.Buffers.Text;
using System.Diagnostics.CodeAnalysis;
using System.IO.Hashing;
using Grpc.Core;

namespace Regatta.Protocol.Sessions;

/// <summary>
/// A token that clients pass from call to call to get read-your-writes and monotonic reads at any node. It records the identity of each
/// table that the client has used, and the highest revision seen there. The text is opaque to clients. Merging two tokens keeps the newer
/// entry of each table, and is commutative, associative and idempotent. Immutable and thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// The text is base64url without padding. It encodes the version (1), followed by one section per history ID. A section starts with
/// <c>[history ID, 16 bytes][table count, varint]</c>. Its tables follow in sorted order, each as <c>[XXH3-64 of the name, 8
/// bytes][creation number, varint][revision, varint]</c>. Fixed-size fields are big-endian.
/// </para>
/// <para><see cref="Join"/> stores a table's lowest revision as an extra entry whose hash and revision are complemented.</para>
/// </remarks>
public sealed class SessionToken
{
    /// <summary>The gRPC metadata key that carries a session token in request headers and response trailers.</summary>
    public const string MetadataName = "regatta-session";

    /// <summary>The longest text of a token, in characters.</summary>
    public const int MaxLength = 1024;

    private const byte Version = 1;
    private const int HistoryBytes = 16;
    private const int NameBytes = 8;
    private const int MaxVarint = 9;
    private const int MaxBytes = MaxLength / 4 * 3;

    // The most bytes that one table can add to a token, including the header for a new history ID.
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

    /// <summary>The number of entries. A table that was seen under several history IDs has one entry for each.</summary>
    public int Count => _seen.Count;

    /// <summary>Parses a token's text. An empty text is a new session.</summary>
    /// <returns>False if the text is invalid or has a newer format version; <paramref name="problem"/> says why.</returns>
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
    /// Returns a history ID other than the given one under which the session has seen the table, or null if there is none.
    /// </summary>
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

    /// <summary>Whether the token stays within its size limit if the table is added or updated, however large the revision.</summary>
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
    /// Returns a token in which the given entry replaces all entries for the table. Used once the client has been told that the table it
    /// saw was deleted.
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

    /// <summary>Merges two tokens.</summary>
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
    /// Merges the tokens of different sessions, and also records each table's lowest revision. A node needs that revision to check whether
    /// a history break has discarded writes that one of the sessions saw. See <see cref="FindLowest"/>.
    /// </summary>
    public SessionToken Join(SessionToken other)
    {
        SortedList<Key, SeenTable> notes = [];
        foreach ((Key key, SeenTable seen) in other._seen)
        {
            if (seen.Number != SeenTable.NoIncarnation && _seen.TryGetValue(key, out SeenTable own) && own != seen
                && Math.Max(own.Revision, seen.Revision) >= SeenTable.LowestBreak)
            {
                // Merge always keeps the higher value. Store the complement, so that it keeps the lower revision here.
                long complement = long.MaxValue - Math.Min(own.Revision, seen.Revision);
                notes.Add(key with { Name = ~key.Name }, new SeenTable(key.History, SeenTable.NoIncarnation, complement));
            }
        }

        return Merge(other).Merge(new SessionToken(notes));
    }

    /// <summary>
    /// Returns the lowest revision that <see cref="Join"/> recorded for a table, or null if there is none. <see cref="Instead"/> removes
    /// that record.
    /// </summary>
    public long? FindLowest(Guid history, ReadOnlySpan<byte> table) =>
        _seen.TryGetValue(new Key(history, ~NameOf(table)), out SeenTable note) ? long.MaxValue - note.Revision : null;

    /// <summary>
    /// The token's text: at most <see cref="MaxLength"/> characters if <see cref="HasRoomFor"/> was checked before each table was added.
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
