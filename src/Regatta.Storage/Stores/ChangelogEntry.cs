using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>The changelog record that starts at an iterator's position, whole or in pieces. Valid until the iterator moves.</summary>
internal readonly ref struct ChangelogEntry
{
    private readonly TableDatabase _database;
    private readonly FamilyIterator _iterator;
    private readonly ReadOnlySpan<byte> _whole;
    private readonly ChangePiece? _firstPiece;

    /// <exception cref="StorageCorruptionException">The record is damaged.</exception>
    internal ChangelogEntry(TableDatabase database, FamilyIterator iterator)
    {
        _database = database;
        _iterator = iterator;
        Position = ChangelogRecord.DecodeKey(iterator.Key, database.Directory);
        if (ChangelogRecord.IsPiece(iterator.Value)) _firstPiece = ReadPiece();
        else _whole = ChangelogRecord.Decode(iterator.Value, iterator.Key, database.Directory);
    }

    internal (long Revision, int Part) Position { get; }

    /// <inheritdoc cref="ChangeCodec.ReadPreviousRevision"/>
    internal long? ReadPreviousRevision() =>
        _firstPiece is { } piece ? piece.ReadPreviousRevision() : ChangeCodec.ReadPreviousRevision(_whole);

    /// <summary>The whole record, or its share in the first piece.</summary>
    internal ReadOnlySpan<byte> Start => _firstPiece is { } piece ? piece.Bytes : _whole;

    internal bool Matches(ChangeParts parts) => ChangeCodec.MatchesFilter(Position.Part, Start, parts);

    internal long GetLength(bool withValues) =>
        _firstPiece is not { } piece ? _whole.Length : withValues ? piece.RecordBytes : piece.RecordBytesWithoutValues;

    /// <summary>Copies the record. This moves the iterator to the record's last piece.</summary>
    /// <returns>Null if a piece or a value is missing, because it was compacted meanwhile or is lost.</returns>
    internal ReadOnlyMemory<byte>? Read(bool withValues)
    {
        if (_firstPiece is not { } piece) return _whole.ToArray();

        JoinedRecord record = new(checked((int)GetLength(withValues)));
        (TableDatabase database, nint readOptions) = (_database, _iterator.ReadOptions);
        Span<byte> key = stackalloc byte[ChangelogRecord.MaxKeyBytes];
        for (int next = 1; ; next++)
        {
            if (!withValues) record.Append(piece.Bytes);
            else if (!piece.TryAppendWithValues(record, version => TryAppendValue(database, readOptions, version, record))) return null;
            if (record.IsComplete) return record.Bytes;

            Span<byte> nextKey = ChangelogRecord.EncodePieceKey(key, Position.Revision, Position.Part, next);
            if (!_iterator.MoveNext() || !_iterator.Key.SequenceEqual(nextKey)) return null;
            piece = ReadPiece();
        }
    }

    private static bool TryAppendValue(TableDatabase database, nint readOptions, KeyRecord version, JoinedRecord record)
    {
        using SeparateValue value = new(database, readOptions, version.Key.Span, version.Header.ModRevision);
        if (value.Found) record.AppendValue(value.Bytes);
        return value.Found;
    }

    private ChangePiece ReadPiece() =>
        new(ChangelogRecord.Decode(_iterator.Value, _iterator.Key, _database.Directory).ToArray(), Position.Revision, Position.Part);
}
