using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Disks;

namespace Regatta.Tables.State;

/// <summary>The database can be replaced by a snapshot while it is being read.</summary>
internal sealed class RocksGroupStorage : IGroupStorage
{
    // Flushing a small table frees little, so it is not worth a race for the last bytes with a program that is filling the disk.
    private const long SmallFlushMarginBytes = 40 << 20;

    private static readonly TimeSpan SpaceReleaseInterval = TimeSpan.FromSeconds(5);

    private readonly GroupSpec _spec;
    private readonly NodeDirectory _directory;
    private readonly TableCopyStore _copies;
    private readonly StorageEnvironment _environment;
    private readonly ChangelogLimits _limits;
    private readonly Func<bool> _isDiskLow;
    private readonly ReplaceableStore _store;
    private readonly Lock _storeSwitchLock = new();
    private readonly List<TableStore> _oldStores = [];
    private UInt128 _currentCopyId;

    /// <summary>While false, <c>RemoveObsolete</c> returns early, which saves two directory listings per table per second.</summary>
    private bool _mayHaveOtherCopies = true;

    private long _spaceReleasedAt;

    private RocksGroupStorage(
        GroupSpec spec, NodeDirectory directory, UInt128 copyId, StorageEnvironment environment, ChangelogLimits limits,
        Func<bool> isDiskLow)
    {
        (_spec, _directory, _currentCopyId, _environment, _limits, _isDiskLow) = (spec, directory, copyId, environment, limits, isDiskLow);
        _copies = directory.GetTableCopies(spec.GroupId);
        _store = new ReplaceableStore(OpenStore(copyId), isDiskLow);
    }

    /// <summary>Opens a table's current database, and cleans up its obsolete ones.</summary>
    /// <param name="copyId">
    /// The id of the table's current database according to the Raft log, or null if the log has no record of the group.
    /// </param>
    /// <param name="isDiskLow">
    /// Returns whether disk space is low, in which case maintenance calls <see cref="TableStore.ReleaseSpace"/>.
    /// </param>
    /// <exception cref="StorageException">
    /// The database is missing or damaged, or belongs to another incarnation of the table. Nothing was changed.
    /// </exception>
    public static RocksGroupStorage Open(
        GroupSpec spec, NodeDirectory directory, UInt128? copyId, StorageEnvironment environment, ChangelogLimits limits,
        Func<bool> isDiskLow)
    {
        TableCopyStore copies = directory.GetTableCopies(spec.GroupId);
        UInt128 current = copyId ?? TableCopyStore.InitialCopyId;
        // Fail if the database is missing, rather than mistaking the table for a new, empty one.
        if (!copies.Contains(current) && (current != TableCopyStore.InitialCopyId || copies.CopyIds.Count > 0))
            throw MissingCopyError(spec, copies.PathOf(current));
        RocksGroupStorage storage = new(spec, directory, current, environment, limits, isDiskLow);
        try
        {
            ReplacedHistory.DeleteMetadataFile(storage.Directory);
            storage.RemoveObsolete();
            return storage;
        }
        catch
        {
            storage.Dispose();
            throw;
        }
    }

    public static StorageCorruptionException MissingCopyError(GroupSpec spec, string path) =>
        new($"{path} is missing: it is the state of table '{spec.Name}' according to the Raft log.");

    public ITableStore Store => _store;

    /// <summary>
    /// Returns the oldest revision that the changelog must keep (<see cref="ChangelogLimits.PinnedRevision"/>). Set this before the group
    /// starts.
    /// </summary>
    public Func<long?>? GetPinnedRevision { get; set; }

    /// <inheritdoc cref="TableStore.OnDamage"/>
    public Action? OnDamage { get; set; }

    /// <summary>Returns whether so many bytes fit on the disk. Set this before the group starts.</summary>
    public Func<long, bool> HasSpaceFor { get; set; } = static _ => true;

    public bool HasSpaceToFlush =>
        HasSpaceFor(_store.WithStore(static store => store.MemtableBytes)
            + (EstimatedBytes < LowDiskWritePolicy.LargeTableBytes ? SmallFlushMarginBytes : 0));

    /// <summary>The table's current store, which is closed when a snapshot replaces it.</summary>
    public TableStore Current => _store.Current;

    public string Directory => _store.Current.Directory;

    public AppliedState Flushed => _store.WithStore(static store => store.Flushed);

    public long EstimatedBytes => _store.WithStore(static store => store.DiskBytes);

    public long OldestRevision => _store.WithStore(static store => store.OldestRevision);

    public bool HasManyDeletions => _store.WithStore(static store => store.HasManyDeletions);

    public string? BackgroundError => _store.WithStore(static store => store.BackgroundError);

    /// <summary>
    /// The command that installs the newest downloaded snapshot, or null if no downloaded snapshot would advance the table.
    /// </summary>
    public InstallCommand? NewestStagedInstall
    {
        get
        {
            lock (_storeSwitchLock)
                return ListStagedSnapshots().Select(CreateInstallCommand).OfType<InstallCommand>()
                    .Where(install => install.Advances(_store.Applied))
                    .MaxBy(static install => (install.Epoch, install.Revision, -install.HistoryOmittedThrough));
        }
    }

    public void Flush() => _store.WithStore(static store =>
    {
        store.Flush();
        return true;
    });

    public void Checkpoint(string directory) => _store.WithStore(store =>
    {
        if (!HasSpaceFor(store.MemtableBytes))
            throw new IOException("the disk is too full to make a copy of the table");
        store.CreateVerifiedCheckpoint(directory);
        return true;
    });

    public void RecordSkippedBatch(long index, ReplicatedBatch batch) => Current.RecordSkippedBatch(index, batch);

    public bool CompactAndCheckPending()
    {
        _store.WithStore(store =>
        {
            store.UpdateValueSaveCutoff(_limits);
            return store.CompactChangelog(_limits with { PinnedRevision = GetPinnedRevision?.Invoke() });
        });
        if (_isDiskLow() && _environment.Clock.GetElapsedTime(_spaceReleasedAt) >= SpaceReleaseInterval && HasSpaceToFlush)
        {
            _store.WithStore(store =>
            {
                store.ReleaseSpace(_limits.ForLowDisk);
                return true;
            });
            _spaceReleasedAt = _environment.Clock.GetTimestamp();
        }

        bool hasMore = _store.WithStore(store =>
        {
            store.CompactIfDue();
            store.CompactSkippedDeletions(FreeBytes);
            bool hasMoreGarbage = store.ReclaimValueSpace(() => HasSpaceToFlush, FreeBytes, _isDiskLow());
            return store.MergeSmallFiles(FreeBytes) || hasMoreGarbage || store.IsSweepingHistory;
        });
        RemoveObsolete();
        return hasMore;

        long FreeBytes() => FreeSpace.BytesAvailable(_directory.Root);
    }

    /// <summary>
    /// Whether the snapshot with the given hash is durably on this disk, either awaiting installation or already installed.
    /// </summary>
    public bool HasSnapshot(UInt128 hash)
    {
        lock (_storeSwitchLock)
            return (hash == _currentCopyId || ListStagedSnapshots().Contains(hash)) && _copies.Contains(hash);
    }

    /// <summary>
    /// Returns the directory of a snapshot that awaits installation. Null if the snapshot is missing or already installed.
    /// </summary>
    public string? FindStagedPath(UInt128 hash)
    {
        lock (_storeSwitchLock)
            return ListStagedSnapshots().Contains(hash) ? _copies.PathOf(hash) : null;
    }

    /// <summary>Returns the command that installs a downloaded snapshot, or null if the snapshot is damaged or being deleted.</summary>
    public InstallCommand? CreateInstallCommand(UInt128 copyId)
    {
        try
        {
            AppliedState state = TableStore.ReadFlushed(_copies.PathOf(copyId));
            return new InstallCommand(state.Incarnation, state.Revision, state.Chain, copyId)
            {
                Epoch = state.Epoch,
                HistoryOmittedThrough = state.HistoryOmittedThrough,
            };
        }
        catch (StorageCorruptionException)
        {
            return null;
        }
    }

    /// <inheritdoc cref="TableCopyStore.StageSnapshot"/>
    public void StageSnapshot(UInt128 hash, string directory)
    {
        lock (_storeSwitchLock)
        {
            QuarantineReplaced();
            if (ReplacedHistory.ExistsIn(_copies.PathOf(hash)))
                throw new IOException("an earlier copy of the table from the same snapshot is still being read");
            _mayHaveOtherCopies = true;
            _copies.StageSnapshot(hash, directory);
        }
    }

    /// <summary>
    /// Moves a complete, synced database into the table's directory. Switch to it right away, or <see cref="RemoveObsolete"/> will delete
    /// it.
    /// </summary>
    /// <returns>The id of the added database.</returns>
    public UInt128 AddCopy(string directory)
    {
        lock (_storeSwitchLock)
        {
            _mayHaveOtherCopies = true;
            return _copies.Add(directory);
        }
    }

    public bool TryInstallSnapshot(InstallCommand install, long index, long term, Func<UInt128, Task> recordSwitch)
    {
        if (install.IsErasure)
        {
            Erase(index, term, recordSwitch);
            return true;
        }

        if (FindStagedPath(install.FilesHash) is not { } directory)
            return false;
        TableStore.SetAppliedIndexAndTerm(directory, index, term, _environment);
        SwitchTo(install.FilesHash, new AppliedState(index, term, install.Revision, install.Incarnation, install.Chain),
            () => recordSwitch(install.FilesHash), isFromOtherSite: true);
        return true;
    }

    /// <summary>Switches the table to another database on this disk. Running reads continue on the old database.</summary>
    /// <param name="expected">The applied state that the new database must have.</param>
    /// <param name="recordSwitch">
    /// Records the switch in the Raft log, and completes when that is synced. This single write decides which database the table uses after
    /// a crash.
    /// </param>
    /// <param name="cancelReads">
    /// Whether to cancel running reads of the old database, because it has diverged. They are always cancelled if the old database has
    /// revisions that the new one lacks.
    /// </param>
    /// <param name="isFromOtherSite">Whether an entry of the log installs the new database. Otherwise it has this site's history.</param>
    /// <exception cref="InvalidDataException">The new database does not have the expected applied state. Nothing was changed.</exception>
    /// <exception cref="StorageException">The state is damaged. Nothing was changed.</exception>
    [SuppressMessage(
        "Usage", "VSTHRD002", Justification = "The log has a thread of its own, and nothing may come between the write and the exchange.")]
    public void SwitchTo(
        UInt128 copyId, in AppliedState expected, Func<Task> recordSwitch, bool cancelReads = false, bool isFromOtherSite = false)
    {
        lock (_storeSwitchLock)
        {
            TableStore next = OpenStore(copyId);
            try
            {
                if (next.Applied != expected)
                    throw new InvalidDataException($"'{next.Directory}' should hold {expected}, and holds {next.Applied}.");
                if (FindLostRevisions(next, isFromOtherSite) is { } surplus)
                {
                    surplus.Write(Directory);
                    cancelReads = true;
                }

                // The old database has diverged, so it will be kept in a quarantine directory. Flush it to make that copy complete: the
                // Raft log entries that hold its unflushed writes will be deleted.
                if (cancelReads)
                    Flush();
                recordSwitch().GetAwaiter().GetResult();
            }
            catch
            {
                next.Dispose();
                throw;
            }

            TableStore oldStore = _store.Replace(next);
            if (cancelReads)
                oldStore.CancelViews();
            _oldStores.Add(oldStore);
            _currentCopyId = copyId;
        }
    }

    /// <summary>Moves the table's old, diverged databases to quarantine, unless they are still being read.</summary>
    public void QuarantineReplaced()
    {
        lock (_storeSwitchLock)
        {
            _oldStores.RemoveAll(static oldStore => oldStore.IsClosed);
            foreach (string path in _copies.CopyIds.Where(copyId => copyId != _currentCopyId).Select(_copies.PathOf)
                .Where(path => !IsReplacedCopyOpen(path) && ReplacedHistory.ExistsIn(path)))
            {
                if (ReplacedHistory.Read(path) is { IsErased: true })
                    TableStore.Drop(path);
                else
                    GroupQuarantine.MoveDivergedCopy(_directory, _spec.GroupId, path);
            }
        }
    }

    /// <summary>Deletes or quarantines the table's obsolete databases, unless they are still being read.</summary>
    public void RemoveObsolete()
    {
        lock (_storeSwitchLock)
        {
            if (!_mayHaveOtherCopies)
                return;
            QuarantineReplaced();
            foreach (string path in _copies.ListObsolete(_currentCopyId, staged => staged.Supersedes(_store.Applied))
                .Where(path => !IsReplacedCopyOpen(path)))
                TableStore.Drop(path);
            _mayHaveOtherCopies = _copies.CopyIds.Count > 1;
        }
    }

    public Task Closed
    {
        get
        {
            lock (_storeSwitchLock)
                return Task.WhenAll([.. _oldStores.Select(static oldStore => oldStore.Closed), _store.Current.Closed]);
        }
    }

    public void Dispose()
    {
        lock (_storeSwitchLock)
        {
            _oldStores.ForEach(static oldStore => oldStore.CancelViews());
            _store.Current.CancelViews();
            _store.Dispose();
        }
    }

    private void Erase(long index, long term, Func<UInt128, Task> recordSwitch)
    {
        GroupQuarantine.DropCopiesWithoutLostWrites(_directory, _spec);
        string erasedPath = Path.Combine(_directory.ScratchPath, $"erased{_spec.GroupId}");
        TableStore.CreateEmptyForErasedCopy(erasedPath, _store.Applied, index, term, _environment);
        AppliedState expected = TableStore.ReadFlushed(erasedPath);
        lock (_storeSwitchLock)
        {
            UInt128 copyId = AddCopy(erasedPath);
            SwitchTo(copyId, expected, () => recordSwitch(copyId));
        }
    }

    /// <summary>Returns null if no revisions are lost.</summary>
    /// <remarks>
    /// Never returns null when the table is being erased from this site. The result is saved with the old database and marks it as
    /// replaced. Without that mark, the old database would look like a newer snapshot that awaits installation.
    /// </remarks>
    private ReplacedHistory? FindLostRevisions(ITableReader next, bool isFromOtherSite)
    {
        if (next.IsErased)
            return new ReplacedHistory(_spec.Name, 1, 0, 0, _environment.Clock.GetUtcNow()) { IsErased = true };
        NodeIdentity self = _directory.Identity;
        bool isOwnEpoch = _store.Epoch.Number == 0 ? self.LeadsFirstEpoch : _store.Epoch.Site == self.SiteId;
        return ReplacedHistory.FindLostRevisions(_spec.Name, _store, next, isFromOtherSite && isOwnEpoch, _environment.Clock.GetUtcNow());
    }

    private TableStore OpenStore(UInt128 copyId)
    {
        TableStore store = TableStore.Open(_copies.PathOf(copyId), _spec.Incarnation, _environment);
        try
        {
            store.UpdateValueSaveCutoff(_limits);
            store.OpenHistory();
        }
        catch
        {
            store.Dispose();
            throw;
        }

        store.OnDamage = () => OnDamage?.Invoke();
        return store;
    }

    /// <summary>
    /// Lists the snapshots that await installation. An installed snapshot becomes the table's database, and writes then change its files.
    /// The current database and former ones therefore do not count as snapshots.
    /// </summary>
    private IEnumerable<UInt128> ListStagedSnapshots() => _copies.CopyIds.Where(
        copyId => TableCopyStore.IsContentHash(copyId) && copyId != _currentCopyId && !IsReplacedCopyOpen(_copies.PathOf(copyId))
            && !ReplacedHistory.ExistsIn(_copies.PathOf(copyId)));

    /// <summary>Whether the path belongs to a replaced database of this table that is still open.</summary>
    private bool IsReplacedCopyOpen(string path) => _oldStores.Exists(oldStore => oldStore.Directory == path);
}
