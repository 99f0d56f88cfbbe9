using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Looks up the old value of an overwritten or deleted key in the changelog. Not thread-safe.</summary>
/// <remarks>
/// It first tries the revision that wrote the value. If that was compacted, it uses the copy that was saved when the value was replaced
/// (see <see cref="ITableStore.SaveValuesBeforeRevision"/>). The versions that were read with it are cached, because the next lookups often
/// need them.
/// </remarks>
/// <param name="getTable">Returns the table, whose store can be replaced between two lookups.</param>
public sealed class PreviousValueLookup(Func<ITableReader> getTable)
{
    private const int PageBytes = 64 << 10;
    private const int MaxCachedBytes = 512 << 10;

    /// <summary>The memory of a cached version, without its key and value.</summary>
    private const int EntryBytes = 160;

    private readonly Dictionary<Version, KeyRecord> _cache = [];

    /// <summary>The reads whose versions are all in the cache: the revision, and whether its puts or its copies were read.</summary>
    private readonly HashSet<(long Revision, bool IsOwn)> _wholeReads = [];

    public long BytesRead { get; private set; }

    /// <summary>The memory that the cache uses. It exceeds half a MiB only by the last read.</summary>
    public long CachedBytes { get; private set; }

    /// <param name="modRevision">The revision that wrote the record.</param>
    /// <param name="replacingRevision">The later revision that overwrote or deleted the record.</param>
    /// <returns>The old record, or null if the changelog no longer has it. It can share its memory with other records.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    /// <exception cref="InvalidDataException">The changelog is damaged.</exception>
    public KeyRecord? Find(ReadOnlyMemory<byte> key, long modRevision, long replacingRevision)
    {
        Version version = new(key, modRevision);
        return _cache.GetValueOrDefault(version) ?? Load(modRevision, version) ?? Load(replacingRevision, version);
    }

    public void ClearCache()
    {
        Clear();

        // A watch would otherwise keep the room for its largest revision for as long as it is open.
        _cache.TrimExcess();
        _wholeReads.TrimExcess();
    }

    private static KeyVersions ReadWhole(ITableReader table, long revision, bool wantsPuts)
    {
        ImmutableArray<KeyRecord>.Builder versions = ImmutableArray.CreateBuilder<KeyRecord>();
        long bytes = 0;
        IChangeReader changes = table.OpenChanges(revision, wantsPuts ? ChangeParts.ChangesAndOrigin : ChangeParts.All);
        while (changes.Read(wantsPuts ? 1 : PageBytes) is ChangelogRead.Records { Items: var parts } && parts[0].Revision == revision)
        {
            foreach (StoredChange part in parts.Where(part => part.Revision == revision && (wantsPuts || part.Part > 0)))
            {
                bytes += part.Record.Length;
                ChangeCodec.ReadVersions(part, versions);
            }

            if (wantsPuts)
                break;
        }

        return new KeyVersions(versions.DrainToImmutable(), bytes, IsWhole: true);
    }

    private KeyRecord? Load(long revision, Version version)
    {
        (long Revision, bool IsOwn) read = (revision, revision == version.ModRevision);
        if (_wholeReads.Contains(read))
            return null;

        ITableReader table = getTable();
        KeyVersions versions =
            table.ReadVersions(revision, version.Key.Span, version.ModRevision) ?? ReadWhole(table, revision, wantsPuts: read.IsOwn);
        BytesRead += versions.Bytes;
        if (versions.Bytes == 0)
            return null;

        if (CachedBytes > MaxCachedBytes)
            Clear();
        CachedBytes += versions.Bytes + ((versions.Records.Length + 1L) * EntryBytes);
        if (versions.IsWhole)
            _wholeReads.Add(read);
        foreach (KeyRecord record in versions.Records)
            _cache[new Version(record.Key, record.Header.ModRevision)] = record;
        return _cache.GetValueOrDefault(version);
    }

    private void Clear()
    {
        _cache.Clear();
        _wholeReads.Clear();
        CachedBytes = 0;
    }

    private readonly record struct Version(ReadOnlyMemory<byte> Key, long ModRevision)
    {
        public bool Equals(Version other) => ModRevision == other.ModRevision && Key.Span.SequenceEqual(other.Key.Span);

        public override int GetHashCode() => KeyComparer.Instance.GetHashCode(Key) ^ ModRevision.GetHashCode();
    }
}
