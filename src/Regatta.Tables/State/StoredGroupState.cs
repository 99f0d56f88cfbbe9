using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Disks;

namespace Regatta.Tables.State;

/// <summary>The RocksDB storage of one table's Raft group. It can be replaced by a snapshot while it is being read.</summary>
internal sealed class StoredGroupState : IGroupState
{
    // Flushing a small table frees little, so it is not worth a race for the last bytes with a program that is filling the disk.
    private const long SmallFlushMargin = 40 << 20;

    private static readonly TimeSpan ReleaseInterval = TimeSpan.FromSeconds(5);

    private readonly GroupSpec _spec;
    private readonly NodeDirectory _directory;
    private readonly TableStates _states;
    private readonly StorageEnvironment _environment;
    private readonly ChangelogLimits _limits;
    private readonly Func<bool> _isDiskLow;
    private readonly ReplaceableStore _store;
    private readonly Lock _exchange = new();
    private readonly List<TableStore> _former = [];
    private UInt128 _name;

    /// <summary>
    /// Whether the table might have old databases or downloaded snapshots on disk besides its current database. If not, <c>Sweep</c>
    /// returns early, which saves two directory listings per table per second.
    /// </summary>
    private bool _hasOthers = true;

    /// <summary>The timestamp at which maintenance last released disk space.</summary>
    private long _releasedAt;

    private StoredGroupState(
        GroupSpec spec, NodeDirectory directory, UInt128 name, StorageEnvironment environment, ChangelogLimits limits, Func<bool> isDiskLow)
    {
        (_spec, _directory, _name, _environment, _limits, _isDiskLow) = (spec, directory, name, environment, limits, isDiskLow);
        _states = directory.States(spec.GroupId);
        _store = new ReplaceableStore(OpenStore(name), isDiskLow);
    }

    /// <summary>Opens a table's current database, and cleans up its obsolete ones.</summary>
    /// <param name="name">
    /// The id of the table's current database according to the Raft log, or null if the log has no record of the group.
    /// </param>
    /// <param name="isDiskLow">
    /// Returns whether disk space is low, in which case maintenance calls <see cref="TableStore.ReleaseSpace"/>.
    /// </param>
    /// <exception cref="StorageException">
    /// The database is missing or damaged, or belongs to another incarnation of the table. Nothing was changed.
    /// </exception>
    public static StoredGroupState Open(
        GroupSpec spec, NodeDirectory directory, UInt128? name, StorageEnvironment environment, ChangelogLimits limits,
        Func<bool> isDiskLow)
    {
        TableStates states = directory.States(spec.GroupId);
        UInt128 current = name ?? TableStates.First;
        // Fail if the database is missing, rather than mistaking the table for a new, empty one.
        if (!states.Holds(current) && (current != TableStates.First || states.Names.Count > 0))
            throw Missing(spec, states.PathOf(current));
        StoredGroupState state = new(spec, directory, current, environment, limits, isDiskLow);
        try
        {
            ReplacedHistory.Forget(state.Directory);
            state.Sweep();
            return state;
        }
        catch
        {
            state.Dispose();
            throw;
        }
    }

    public static StorageCorruptionException Missing(GroupSpec spec, string path) =>
        new($"{path} is missing: it is the state of table '{spec.Name}' according to the Raft log.");

    public ITableStore Store => _store;

    /// <summary>
    /// Returns the oldest revision that the changelog must keep (<see cref="ChangelogLimits.Pinned"/>). Set this before the group starts.
    /// </summary>
    public Func<long?>? Pinned { get; set; }

    /// <inheritdoc cref="TableStore.OnDamage"/>
    public Action? OnDamage { get; set; }

    /// <summary>Returns whether so many bytes fit on the disk. Set this before the group starts.</summary>
    public Func<long, bool> HasRoomFor { get; set; } = static _ => true;

    public bool HasRoomToFlush =>
        HasRoomFor(_store.Use(static store => store.MemtableBytes) + (Bytes < DiskReserve.LargeTableBytes ? SmallFlushMargin : 0));

    /// <summary>The table's current store, which is closed when a snapshot replaces it.</summary>
    public TableStore Current => _store.Current;

    /// <summary>The directory of the table's current database.</summary>
    public string Directory => _store.Current.Directory;

    public AppliedState Flushed => _store.Use(static store => store.Flushed);

    public long Bytes => _store.Use(static store => store.DiskBytes);

    public long OldestRevision => _store.Use(static store => store.OldestRevision);

    public bool HasManyDeletions => _store.Use(static store => store.HasManyDeletions);

    public string? BackgroundError => _store.Use(static store => store.BackgroundError);

    /// <summary>
    /// The command that installs the newest downloaded snapshot, or null if no downloaded snapshot would advance the table.
    /// </summary>
    public InstallCommand? NewestStaged
    {
        get
        {
            lock (_exchange)
                return Staged().Select(InstallOf).OfType<InstallCommand>()
                    .Where(install => install.Advances(_spec.Incarnation, _store.Revision, _store.Epoch))
                    .MaxBy(static install => (install.Epoch, install.Revision));
        }
    }

    public void Flush() => _store.Use(static store =>
    {
        store.Flush();
        return true;
    });

    /// <summary>Creates a verified copy of the table in the given directory. See <see cref="TableStore.Export"/>.</summary>
    public void Checkpoint(string directory) => _store.Use(store =>
    {
        if (!HasRoomFor(store.MemtableBytes))
            throw new IOException("the disk is too full to make a copy of the table");
        store.Export(directory);
        return true;
    });

    public void NoteSkipped(long index, ReplicatedBatch batch) => Current.NoteSkipped(index, batch);

    public bool CompactChangelog()
    {
        _store.Use(store =>
        {
            store.PlanCompaction(_limits);
            return store.CompactChangelog(_limits with { Pinned = Pinned?.Invoke() });
        });
        if (_isDiskLow() && _environment.Clock.GetElapsedTime(_releasedAt) >= ReleaseInterval && HasRoomToFlush)
        {
            _store.Use(store =>
            {
                store.ReleaseSpace(_limits.Tightened);
                return true;
            });
            _releasedAt = _environment.Clock.GetTimestamp();
        }

        bool hasMore = _store.Use(store =>
        {
            store.CompactIfDue();
            return store.MergeSmallFiles(FreeBytes) || (!_isDiskLow() && store.UpgradeNextFile(_directory.ScratchPath, FreeBytes))
                || store.IsSweepingHistory;
        });
        Sweep();
        return hasMore;

        long FreeBytes() => FreeSpace.BytesAvailable(_directory.Root);
    }

    /// <summary>
    /// Whether the snapshot with the given hash is durably on this disk, either awaiting installation or already installed.
    /// </summary>
    public bool Holds(UInt128 files)
    {
        lock (_exchange)
            return (files == _name || Staged().Contains(files)) && _states.Holds(files);
    }

    /// <summary>
    /// Returns the directory of a snapshot that awaits installation. Null if the snapshot is missing or already installed.
    /// </summary>
    public string? PathOfStaged(UInt128 files)
    {
        lock (_exchange)
            return Staged().Contains(files) ? _states.PathOf(files) : null;
    }

    /// <summary>Returns the command that installs a downloaded snapshot, or null if the snapshot is damaged or being deleted.</summary>
    public InstallCommand? InstallOf(UInt128 name)
    {
        try
        {
            AppliedState state = TableStore.ReadFlushed(_states.PathOf(name));
            return new InstallCommand(state.Incarnation, state.Revision, state.Chain, name) { Epoch = state.Epoch };
        }
        catch (StorageCorruptionException)
        {
            return null;
        }
    }

    /// <inheritdoc cref="TableStates.Stage"/>
    public void Stage(UInt128 hash, string directory)
    {
        lock (_exchange)
        {
            Quarantine();
            if (ReplacedHistory.IsIn(_states.PathOf(hash)))
                throw new IOException("an earlier copy of the table from the same snapshot is still being read");
            _hasOthers = true;
            _states.Stage(hash, directory);
        }
    }

    /// <summary>
    /// Moves a complete, synced database into the table's directory. Switch to it right away, or <see cref="Sweep"/> will delete it.
    /// </summary>
    /// <returns>The id of the added database.</returns>
    public UInt128 Add(string directory)
    {
        lock (_exchange)
        {
            _hasOthers = true;
            return _states.Add(directory);
        }
    }

    public bool TryInstall(InstallCommand install, long index, long term, Func<UInt128, Task> record)
    {
        if (install.IsErasure)
        {
            Erase(index, term, record);
            return true;
        }

        if (PathOfStaged(install.Files) is not { } directory)
            return false;
        TableStore.Rebase(directory, index, term, _environment);
        Use(install.Files, new AppliedState(index, term, install.Revision, install.Incarnation, install.Chain),
            () => record(install.Files));
        return true;
    }

    /// <summary>Switches the table to another database on this disk. Running reads continue on the old database.</summary>
    /// <param name="expected">The applied state that the new database must have.</param>
    /// <param name="record">
    /// Records the switch in the Raft log, and completes when that is synced. This single write decides which database the table uses after
    /// a crash.
    /// </param>
    /// <param name="endsReaders">
    /// Whether to cancel running reads of the old database, because it has diverged. They are always cancelled if the old database has
    /// revisions that the new one lacks.
    /// </param>
    /// <exception cref="InvalidDataException">The new database does not have the expected applied state. Nothing was changed.</exception>
    /// <exception cref="StorageException">The state is damaged. Nothing was changed.</exception>
    [SuppressMessage(
        "Usage", "VSTHRD002", Justification = "The log has a thread of its own, and nothing may come between the write and the exchange.")]
    public void Use(UInt128 name, in AppliedState expected, Func<Task> record, bool endsReaders = false)
    {
        lock (_exchange)
        {
            TableStore next = OpenStore(name);
            try
            {
                if (next.Applied != expected)
                    throw new InvalidDataException($"'{next.Directory}' should hold {expected}, and holds {next.Applied}.");
                if (GivenUpFor(next) is { } surplus)
                {
                    surplus.Write(Directory);
                    endsReaders = true;
                }

                // The old database has diverged, so it will be kept in a quarantine directory. Flush it to make that copy complete: the
                // Raft log entries that hold its unflushed writes will be deleted.
                if (endsReaders)
                    Flush();
                record().GetAwaiter().GetResult();
            }
            catch
            {
                next.Dispose();
                throw;
            }

            TableStore former = _store.Replace(next);
            if (endsReaders)
                former.EndViews();
            _former.Add(former);
            _name = name;
        }
    }

    /// <summary>Moves the table's old, diverged databases to quarantine, unless they are still being read.</summary>
    public void Quarantine()
    {
        lock (_exchange)
        {
            _former.RemoveAll(static former => former.IsClosed);
            foreach (string path in _states.Names.Where(name => name != _name).Select(_states.PathOf)
                .Where(path => !IsRead(path) && ReplacedHistory.IsIn(path)))
            {
                if (ReplacedHistory.Read(path) is { IsErased: true })
                    TableStore.Drop(path);
                else
                    GroupQuarantine.Keep(_directory, _spec.GroupId, path);
            }
        }
    }

    /// <summary>Deletes or quarantines the table's obsolete databases, unless they are still being read.</summary>
    public void Sweep()
    {
        lock (_exchange)
        {
            if (!_hasOthers)
                return;
            Quarantine();
            foreach (string path in _states
                .Obsolete(_name, staged => (staged.Epoch, staged.Revision).CompareTo((_store.Epoch, _store.Revision)) > 0)
                .Where(path => !IsRead(path)))
                TableStore.Drop(path);
            _hasOthers = _states.Names.Count > 1;
        }
    }

    public Task Closed
    {
        get
        {
            lock (_exchange)
                return Task.WhenAll([.. _former.Select(static former => former.Closed), _store.Current.Closed]);
        }
    }

    public void Dispose()
    {
        lock (_exchange)
        {
            _former.ForEach(static former => former.EndViews());
            _store.Current.EndViews();
            _store.Dispose();
        }
    }

    private void Erase(long index, long term, Func<UInt128, Task> record)
    {
        GroupQuarantine.DropSpareCopies(_directory, _spec);
        string erased = Path.Combine(_directory.ScratchPath, $"erased{_spec.GroupId}");
        TableStore.CreateErased(erased, _store.Applied, index, term, _environment);
        AppliedState expected = TableStore.ReadFlushed(erased);
        lock (_exchange)
        {
            UInt128 name = Add(erased);
            Use(name, expected, () => record(name));
        }
    }

    /// <summary>
    /// Describes the revisions that are lost if the given database replaces the current one. Returns null if none are lost.
    /// </summary>
    /// <remarks>
    /// Never returns null when the table is being erased from this site. The result is saved with the old database and marks it as
    /// replaced. Without that mark, the old database would look like a newer snapshot that awaits installation.
    /// </remarks>
    private ReplacedHistory? GivenUpFor(ITableReader next) => next.IsErased
        ? new ReplacedHistory(_spec.Name, 1, 0, 0, _environment.Clock.GetUtcNow()) { IsErased = true }
        : ReplacedHistory.GivenUp(_spec.Name, _store, next, _environment.Clock.GetUtcNow());

    private TableStore OpenStore(UInt128 name)
    {
        TableStore store = TableStore.Open(_states.PathOf(name), _spec.Incarnation, _environment);
        try
        {
            store.PlanCompaction(_limits);
            store.KeepHistory(_spec.KeepsHistory);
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
    private IEnumerable<UInt128> Staged() => _states.Names.Where(
        name => TableStates.IsContentHash(name) && name != _name && !IsRead(_states.PathOf(name))
            && !ReplacedHistory.IsIn(_states.PathOf(name)));

    /// <summary>Whether the path belongs to a replaced database of this table that is still open.</summary>
    private bool IsRead(string path) => _former.Exists(former => former.Directory == path);
}
