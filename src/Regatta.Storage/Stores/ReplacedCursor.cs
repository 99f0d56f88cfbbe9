using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Iterates over the keys in a range that were overwritten or deleted after a given revision. Each key is returned as it was just before
/// the first of those changes. <c>PastView</c> merges these keys with the current data to serve reads at that revision.
/// </summary>
internal sealed class ReplacedCursor : ITableCursor
{
    private readonly TableView _view;
    private readonly TableDatabase _database;
    private readonly long _revision;
    private readonly Func<ReadOnlyMemory<byte>, long, long, ReadOnlyMemory<byte>> _value;
    private readonly FamilyIterator _records;
    private byte[] _bound;
    private ReadOnlyMemory<byte> _key;

    /// <summary>The revision that overwrote or deleted the current record.</summary>
    private long _replacedBy;

    /// <summary>The current record's value, or null if it has not been read yet.</summary>
    private ReadOnlyMemory<byte>? _found;
    private bool _closed;

    /// <param name="value">Looks up an old value, given its key, the revision that wrote it and the revision that replaced it.</param>
    internal ReplacedCursor(TableView view, TableDatabase database, KeyRange range, long revision,
        Func<ReadOnlyMemory<byte>, long, long, ReadOnlyMemory<byte>> value)
    {
        (_view, _database, _revision, _value) = (view, database, revision, value);
        _bound = new byte[HistoryRecord.MaxKeyBytes(Math.Max(range.Start.Length, range.End.Length))];
        // Allocate on the heap rather than the stack, because the caller controls the key length.
        Span<byte> end = new byte[_bound.Length];
        int start = range.IsSingle
            ? HistoryRecord.EncodeKey(_bound, range.Start.Span, revision + 1)
            : HistoryRecord.EncodeBound(_bound, range.Start.Span);
        if (range.IsSingle)
            end = end[..HistoryRecord.EncodeKey(end, range.Start.Span, long.MaxValue)];
        else if (range.Kind == KeyRangeKind.Interval)
            end = end[..HistoryRecord.EncodeBound(end, range.End.Span)];
        else
            HistoryRecord.AfterLast.CopyTo(end = end[..1]);
        // If the range ends before it starts, the iterator simply returns nothing.
        _records = new FamilyIterator(database, Family.Meta, view.Snapshot, _bound.AsSpan(0, start), end, bounded: true);
    }

    public ReadOnlySpan<byte> Key => _key.Span;

    public RecordHeader Header { get; private set; }

    public ReadOnlySpan<byte> Value => (_found ??= _value(_key, Header.ModRevision, _replacedBy)).Span;

    public bool MoveNext()
    {
        _database.ThrowIfEnding();
        if (!_key.IsEmpty)
            Skip(_key.Span, long.MaxValue);
        while (_records.MoveNext())
        {
            byte[] key = HistoryRecord.UserKey(_records.Key);
            _replacedBy = HistoryRecord.Revision(_records.Key);
            if (_replacedBy <= _revision)
            {
                Skip(key, _revision + 1);
                continue;
            }

            _found = null;
            _key = key;
            Header = HistoryRecord.Decode(_records.Value, _records.Key, _database.Directory);
            return true;
        }

        return false;
    }

    public void Dispose()
    {
        if (_closed) return;
        _closed = true;
        _records.Dispose();
        _view.CursorClosed();
    }

    private void Skip(ReadOnlySpan<byte> key, long revision)
    {
        int most = HistoryRecord.MaxKeyBytes(key.Length);
        if (_bound.Length < most) _bound = new byte[2 * most];
        _records.SkipTo(_bound.AsSpan(0, HistoryRecord.EncodeKey(_bound, key, revision)));
    }
}
