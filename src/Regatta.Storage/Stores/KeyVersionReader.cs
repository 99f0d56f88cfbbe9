using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>Implements one call of <see cref="ITableReader.ReadVersions"/>. The database must stay open meanwhile.</summary>
/// <param name="floor">The oldest revision of the changelog.</param>
internal sealed class KeyVersionReader(TableDatabase database, long floor)
{
    private readonly ImmutableArray<KeyRecord>.Builder _versions = ImmutableArray.CreateBuilder<KeyRecord>();
    private long _bytes;
    private bool _hasReadPiece;

    internal KeyVersions Read(long revision, ReadOnlySpan<byte> key, long modRevision)
    {
        bool wantsPut = revision == modRevision;
        if (wantsPut && TryReadSeparateValue(key, modRevision)) return ToResult(isWhole: false);
        if (revision < floor) return ToResult(isWhole: false);

        if (FindPieces(revision, key, modRevision) is { } pieces)
        {
            pieces.ForEach(piece => TryRead(revision, piece.Part, piece.Piece));
            // An index leaves out the puts of a part 0 that is stored whole.
            if (wantsPut && pieces.Count == 0) TryRead(revision, 0, 0);
            return ToResult(isWhole: false);
        }

        if (wantsPut)
        {
            TryRead(revision, 0, 0);
            return ToResult(isWhole: !_hasReadPiece);
        }

        for (int part = 1; TryRead(revision, part, 0);) part++;
        return ToResult(isWhole: true);
    }

    private bool TryReadSeparateValue(ReadOnlySpan<byte> key, long modRevision)
    {
        using SeparateValue value = new(database, database.PointReadOptions, key, modRevision);
        if (!value.Found) return false;
        _versions.Add(RecordCopy.Of(key, value.Header, value.Bytes));
        _bytes += key.Length + value.Bytes.Length;
        return true;
    }

    /// <returns>Null if the revision has no index.</returns>
    private List<(int Part, int Piece)>? FindPieces(long revision, ReadOnlySpan<byte> key, long modRevision)
    {
        Span<byte> indexKey = ChangelogRecord.EncodePieceKey(stackalloc byte[ChangelogRecord.MaxKeyBytes], revision, PieceIndex.Part, 0);
        using PinnedValue index = database.Get(Family.Changelog, database.PointReadOptions, indexKey);
        // Our checksum would cost the whole index for each lookup. RocksDB has checked it once, and a wrong entry only finds no version.
        return index.Found ? PieceIndex.Find(index.Bytes[ChangelogRecord.HeaderBytes..], key, modRevision) : null;
    }

    /// <returns>False if there is no such record.</returns>
    private bool TryRead(long revision, int part, int piece)
    {
        Span<byte> key = ChangelogRecord.EncodePieceKey(stackalloc byte[ChangelogRecord.MaxKeyBytes], revision, part, piece);
        using PinnedValue stored = database.Get(Family.Changelog, database.PointReadOptions, key);
        if (!stored.Found) return false;

        byte[] bytes = ChangelogRecord.Decode(stored.Bytes, key, database.Directory).ToArray();
        _bytes += bytes.Length;
        _hasReadPiece |= ChangelogRecord.IsPiece(stored.Bytes);
        if (ChangelogRecord.IsPiece(stored.Bytes)) new ChangePiece(bytes, revision, part).ReadInlineVersions(_versions);
        else ChangeCodec.ReadVersions(new StoredChange(revision, part, bytes), _versions);
        return true;
    }

    private KeyVersions ToResult(bool isWhole) => new(_versions.DrainToImmutable(), _bytes, isWhole);
}
