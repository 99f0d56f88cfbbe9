namespace Regatta.Core.Apply;

// This part of the class keeps the versions that writes replace, for watches, undo and reads at past revisions.
internal sealed partial class CommandExecutor
{
    /// <param name="cursor">A cursor on the replaced record, or null to look its value up.</param>
    private void KeepOldVersion(ReadOnlySpan<byte> key, in RecordHeader replaced, ITableCursor? cursor)
    {
        // The last revision whose changelog records need the stored value.
        long lastUse = 0;
        if (replaced.ModRevision == Revision)
        {
            // No read can see a version that its own revision replaces.
            _changes.ReplaceOwnPut(key);
        }
        else
        {
            if (_keepsHistory)
                Batch.RecordOldVersion(key, Revision, replaced);
            lastUse = TrySavePreviousValue(key, replaced, cursor) ? Revision : replaced.ModRevision;
        }

        if (replaced.SeparateValueBytes > 0)
            Batch.ReleaseValue(key, replaced, lastUse);
    }

    /// <summary>Adds the replaced value to this revision if the changelog might soon lose the revision that wrote it.</summary>
    private bool TrySavePreviousValue(ReadOnlySpan<byte> key, in RecordHeader replaced, ITableCursor? cursor)
    {
        if (replaced.ModRevision >= _saveValuesBeforeRevision)
            return false;
        if (replaced.SeparateValueBytes > 0)
            return _changes.TrySavePreviousValue(key, replaced, value: [], Batch, Revision);
        if (cursor is not null)
            return _changes.TrySavePreviousValue(key, replaced, cursor.Value, Batch, Revision);

        // A value that is older than _saveValuesBeforeRevision is in the store, not only in this batch.
        return view.TryGetFromStore(key, out _, out ReadOnlyMemory<byte> value)
            && _changes.TrySavePreviousValue(key, replaced, value.Span, Batch, Revision);
    }
}
