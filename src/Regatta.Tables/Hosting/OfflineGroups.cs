using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Apply;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Reads and modifies the Raft groups in a stopped node's data directory, without contacting other nodes. Not thread-safe.
/// </summary>
/// <remarks>See docs/design/failover.md#without-a-majority.</remarks>
public sealed class OfflineGroups : IDisposable
{
    /// <summary>
    /// The changelog limits to use offline, where the configured ones are unknown. A write saves a copy of the value that it overwrites
    /// only if the original might soon be compacted. Assuming the shortest changelog is safe, because at worst it saves needless copies.
    /// </summary>
    private static readonly ChangelogLimits MinChangelogLimits = new(Revisions: 1, null, null);

    private readonly NodeDirectory _directory;
    private readonly FailStop _failStop = new();
    private readonly RaftLogStore _log;
    private readonly StorageEnvironment _environment;

    /// <param name="directory">The node's data directory. The caller keeps ownership of it.</param>
    /// <exception cref="InvalidDataException">The log is damaged.</exception>
    public OfflineGroups(NodeDirectory directory, TimeProvider time)
    {
        ArgumentNullException.ThrowIfNull(directory);
        _directory = directory;
        _log = RaftLogStore.Open(directory.LogPath, new RaftLogOptions(), _failStop);
        _environment = new StorageEnvironment(new StorageOptions(), time) { GetWriteVersion = () => directory.Identity.FormatVersion };
    }

    /// <summary>
    /// Applies the group's whole log to its table, flushes the table, and deletes the log and the stored membership. The group's members
    /// then default to the site's founding nodes. Can be repeated after a crash.
    /// </summary>
    /// <remarks>
    /// Every entry is applied, because this node cannot know which ones were committed and acknowledged. Do not change the data directory's
    /// site id before this call, because the outcome of applying a client's write depends on that id.
    /// </remarks>
    /// <returns>The table's applied state, or null if this node never had the table.</returns>
    /// <exception cref="InvalidDataException">The log is damaged, or an entry could not be applied.</exception>
    /// <exception cref="StorageException">The table is damaged.</exception>
    public async Task<AppliedState?> ApplyAndDropLogAsync(GroupSpec spec)
    {
        ArgumentNullException.ThrowIfNull(spec);
        if (_log.ReadHardState(spec.GroupId) is not { } hardState || _directory.GetTableCopies(spec.GroupId).CopyIds.Count == 0)
            return null;
        using RocksGroupStorage storage = RocksGroupStorage.Open(
            spec, _directory, hardState.TableCopyId, _environment, MinChangelogLimits, static () => false);
        // Applying stops at an entry that installs a missing snapshot. The table keeps the state that it had before that entry.
        if (!await ApplyAllAsync(spec, storage, _log, _directory).ConfigureAwait(false) && storage.Store.Revision == 0)
            return null;
        storage.Flush();
        AppliedState flushed = storage.Flushed;
        // Some log entries install a snapshot when they are applied. That changes the hard state, so read it again.
        hardState =
            _log.ReadHardState(spec.GroupId)!.Value with { SnapshotIndex = flushed.Index, SnapshotTerm = flushed.Term, Members = null };
        await _log.Enqueue(LogOp.Delete(spec.GroupId, 1, long.MaxValue - 1), LogOp.Put(spec.GroupId, hardState)).ConfigureAwait(false);
        SnapshotDownloadPaths.RemoveAll(_directory, spec.GroupId);
        return flushed;
    }

    public bool HasDiverged(long groupId) =>
        _log.ReadHardState(groupId) is { } hardState
        && DivergenceMarker.ExistsIn(_directory.GetTableCopies(groupId).PathOf(hardState.TableCopyId));

    /// <exception cref="StorageException">The table is damaged.</exception>
    public T Read<T>(GroupSpec spec, Func<TableStore, T> read)
    {
        ArgumentNullException.ThrowIfNull(spec);
        ArgumentNullException.ThrowIfNull(read);
        string path = _directory.GetTableCopies(spec.GroupId).PathOf(_log.ReadHardState(spec.GroupId)!.Value.TableCopyId);
        using TableStore store = TableStore.Open(path, spec.Incarnation, _environment);
        return read(store);
    }

    /// <summary>The checkpoint is created in the scratch directory.</summary>
    /// <exception cref="StorageException">The table is damaged.</exception>
    public (string Directory, SnapshotManifest Manifest) Checkpoint(GroupSpec spec, CancellationToken cancellationToken) =>
        Read(spec, store =>
        {
            Guid id = Guid.NewGuid();
            string path = Path.Combine(_directory.ScratchPath, id.ToString("N"));
            // Check the table for damage first. Otherwise the manifest could record the hashes of damaged files, which would then look
            // intact.
            store.Verify();
            store.Checkpoint(path);
            return (path, SnapshotManifest.FromDirectory(id, path, () => store.Applied.Term, cancellationToken));
        });

    /// <summary>
    /// Moves this node's data of a group to the quarantine directory, so that the group starts empty. Can be repeated after a crash.
    /// </summary>
    public async Task QuarantineAsync(long groupId)
    {
        SnapshotDownloadPaths.RemoveAll(_directory, groupId);
        try
        {
            if (_log.ReadHardState(groupId) is not null || _directory.GetTableCopies(groupId).CopyIds.Count > 0)
                await GroupQuarantine.MoveAsync(_directory, _log, groupId).ConfigureAwait(false);
        }
        catch (InvalidDataException)
        {
            // A damaged log cannot be copied, so drop it and quarantine only the table's files.
            await _log.DropAsync(groupId).ConfigureAwait(false);
            await GroupQuarantine.MoveAsync(_directory, _log, groupId).ConfigureAwait(false);
        }
    }

    public void Dispose()
    {
        _log.Dispose();
        _environment.Dispose();
        _failStop.Dispose();
    }

    /// <returns>False if an entry could not be applied because it installs a snapshot that is missing from this node.</returns>
    internal static async Task<bool> ApplyAllAsync(GroupSpec spec, RocksGroupStorage storage, RaftLogStore log, NodeDirectory directory)
    {
        AppliedState applied = storage.Store.Applied;
        EntryLog entries = new(log, spec.GroupId);
        entries.Open(applied);
        await entries.CommitAsync(entries.LastIndex, CancellationToken.None).ConfigureAwait(false);
        using FailStop failStop = new();
        Applier applier = new(
            entries, storage, new AppliedProgress(applied.Index, applied.Revision), new RevisionViewRequests(storage.Store), failStop,
            spec.Name, directory.Identity.SiteId, new GroupOptions().MaxApplyBatchBytes, static _ => { });
        applier.ApplyAllCommitted();
        if (failStop.Cause is { } cause)
            throw new InvalidDataException(cause);
        return !applier.IsAwaitingSnapshot;
    }
}
