using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Performs the writes and flushes of a table's RocksDB database, and records up to which Raft entry and revision the table is on disk.
/// After one write or flush has failed it refuses all further ones, because the data in memory can no longer become durable.
/// </summary>
internal sealed class DatabaseWriter(TableDatabase database, AppliedState flushedState)
{
    private readonly Lock _gate = new();
    private AppliedState _flushedState = flushedState;
    private volatile string? _failure;

    /// <summary>
    /// The message of the first write, flush or compaction failure, or null if there was none. The caller must keep the database open.
    /// </summary>
    internal string? Failure =>
        _failure ?? (database.GetProperty(Family.Data, "rocksdb.background-errors") == 0 ? null : ReadBackgroundError());

    internal void ThrowIfFailed()
    {
        if (_failure is { } failure) throw new StorageException(
            $"The table stored in {database.Directory} has stopped accepting writes because of an earlier failure: {failure}");
    }

    /// <summary>Writes a batch, and remembers a failure so that later writes are refused. The caller must keep the database open.</summary>
    internal void Write(TableBatch batch)
    {
        try
        {
            batch.WriteOverflow();
            database.Write(batch.Handle);
        }
        catch (StorageException e)
        {
            _failure ??= e.Message;
            throw;
        }
    }

    /// <summary>
    /// Returns the last applied index and revision that RocksDB has flushed to disk. Also records them in the <c>FLUSHED</c> file, which is
    /// used to detect data loss when the table is reopened. The caller must keep the database open.
    /// </summary>
    internal AppliedState GetFlushedState()
    {
        lock (_gate) return RecordFlushedState();
    }

    /// <summary>
    /// Flushes, then calls <paramref name="onFlushed"/> with the flushed state before another flush can start. The caller must keep the
    /// database open.
    /// </summary>
    internal void Flush(Action<AppliedState> onFlushed)
    {
        lock (_gate) onFlushed(FlushCore());
    }

    /// <summary>
    /// Like <see cref="Flush"/>, but blocks writes during the flush and while <paramref name="onFlushed"/> runs. It flushes once
    /// beforehand, so that writes are blocked only briefly. The caller must keep the database open.
    /// </summary>
    /// <param name="writeLock">The store's write lock. To avoid a deadlock, no thread may request a flush while it holds this lock.</param>
    internal void FlushExclusive(Lock writeLock, Action<AppliedState> onFlushed)
    {
        lock (_gate)
        {
            FlushCore();
            lock (writeLock) onFlushed(FlushCore());
        }
    }

    private AppliedState FlushCore()
    {
        ThrowIfFailed();
        try
        {
            database.Flush();
            return RecordFlushedState();
        }
        catch (StorageException e)
        {
            _failure ??= e.Message;
            throw;
        }
    }

    private AppliedState RecordFlushedState()
    {
        AppliedState state = AppliedStateStorage.ReadPersisted(database);
        if (state == _flushedState) return state;
        try
        {
            FlushedStateFile.Write(database.Directory, state);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new StorageException(
                $"Cannot write a metadata file of the table stored in {database.Directory} ({e.Message}); "
                + "check the disk and its free space", e);
        }

        _flushedState = state;
        return state;
    }

    /// <summary>
    /// Guesses from the free space whether a full disk caused a background error. There is no better evidence, because on a full disk
    /// RocksDB cannot write its LOG file, and it deletes its partly written files.
    /// </summary>
    private string GuessFailureCause()
    {
        const long flushBytes = 64 << 20;
        long freeBytes = FreeSpace.BytesAvailable(database.Directory);
        if (freeBytes < flushBytes)
            return $"probably no space left: {freeBytes} bytes are free on its disk, and its LOG file there may say more.";
        return "see the file LOG in that directory.";
    }

    /// <summary>
    /// Returns the error message of a background failure. RocksDB reveals it only by failing the next write, so this method writes an empty
    /// batch.
    /// </summary>
    private string ReadBackgroundError()
    {
        try
        {
            TableBatch.WriteOnce(database, static _ => { });
            return _failure ??= $"{database.Directory}: RocksDB reports a background error; {GuessFailureCause()}";
        }
        catch (Exception e) when (e is StorageException or IOException)
        {
            return _failure ??= e.Message;
        }
    }
}
