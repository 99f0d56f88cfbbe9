using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Tables.Disks;
using Regatta.Tables.Repairs;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

public interface IGroupHost : IAsyncDisposable
{
    /// <summary>
    /// Raised with a group's id when the group starts or restarts, and whenever its <see cref="ITableGroup.LeaderNodeId"/> might have
    /// changed. Handlers run on the Raft thread, so they must do no more than signal another thread.
    /// </summary>
    event Action<long>? LeaderChanged;

    ISitePeerRpc PeerRpc { get; }

    ISiteMembership Membership { get; }

    /// <summary>
    /// Tracks the revisions that other sites still need, which the changelogs keep even beyond their count and age limits.
    /// </summary>
    ChangelogPins Pins { get; }

    IGroupPurges Purges { get; }

    IGroupRepairs Repairs { get; }

    /// <summary>The ids of all groups that have a database or a Raft log on this node's disk, whether or not they are running.</summary>
    IReadOnlyCollection<long> GroupsOnDisk { get; }

    /// <summary>
    /// Completes with an error message for the operator when the log or a table's database has failed. Nothing may be acknowledged after
    /// that, and the process must end. Never completes otherwise.
    /// </summary>
    Task<string> FatalFailure { get; }

    /// <summary>The last known free disk space of the site's nodes, sorted by node id.</summary>
    IReadOnlyList<NodeDiskStatus> NodeDisks { get; }

    /// <summary>
    /// An error message fragment that names the nodes that are low on disk space. Null as long as writes that add data are accepted.
    /// </summary>
    string? DiskShortage { get; }

    /// <summary>
    /// How long the thread that runs Raft and syncs its log has been busy with its current pass. Zero if it is idle. It keeps growing if
    /// the disk or the loop hangs. Never blocks, and is cheap enough for every write.
    /// </summary>
    TimeSpan CurrentRaftLoopPassDuration { get; }

    /// <summary>Whether the syncs of the Raft log finish, but take so long that writes time out. Never blocks.</summary>
    bool IsLogSlow { get; }

    /// <summary>
    /// How long a group has been applying its current batch of entries, or waiting for the disk to take a part of another site's snapshot.
    /// Zero if it is idle or does not run. It keeps growing if the table's files hang. Never blocks.
    /// </summary>
    TimeSpan GetCurrentApplyDuration(long groupId);

    /// <summary>
    /// Former copies of tables that were replaced because their history had diverged. They may hold revisions that the site no longer has.
    /// Each is listed until its directory is deleted.
    /// </summary>
    IReadOnlyList<ReplacedCopy> ReplacedCopies { get; }

    /// <summary>Dispose the result when you have finished reading.</summary>
    /// <exception cref="StorageException">The copy is damaged, or already open.</exception>
    IDisposable OpenReplacedCopy(ReplacedCopy replaced, out ITableReader table);

    /// <summary>Opens the group's state and log, replays what is not applied yet and joins the group. Idempotent.</summary>
    /// <exception cref="InvalidDataException">
    /// State or log on disk is damaged or of an unknown format; the message names the file or directory.
    /// </exception>
    /// <exception cref="OperationCanceledException">
    /// Cancelled, or the host was closed while the group was recovering from a lost disk.
    /// </exception>
    ValueTask<ITableGroup> StartAsync(GroupSpec spec, CancellationToken cancellationToken);

    /// <summary>
    /// Whether this node can serve its copy of a table without first comparing it with the Raft leader's. False if the copy is empty, comes
    /// from a copied data directory, is known to have diverged, or has lost its commit index. A usable copy has all that the node has
    /// served, except for the last second before a power loss.
    /// </summary>
    /// <param name="requireFlushedLog">
    /// If true, the copy is usable only if every command in this node's Raft log has been applied and flushed.
    /// </param>
    bool CanServeLocalCopy(long groupId, bool requireFlushedLog);

    /// <summary>
    /// Whether this node must fetch the group's data from a leader before starting the group, because its disk was empty.
    /// </summary>
    bool MustFetchBeforeStart(long groupId);

    bool TryGet(long groupId, [NotNullWhen(true)] out ITableGroup? group);

    /// <summary>
    /// Stops the group and deletes its database and Raft log. Works even if the group was never started. Idempotent and safe to repeat
    /// after a crash.
    /// </summary>
    ValueTask DropAsync(long groupId, CancellationToken cancellationToken);

    /// <summary>
    /// Fetches a snapshot from another site and stores it on a majority of this site's nodes, without installing it. The caller then
    /// proposes the installation. Calling again resumes an interrupted fetch.
    /// </summary>
    /// <param name="remote">Sends a request to the other site; throws an IOException if it is unreachable.</param>
    /// <param name="minRevision">Minimum revision of the snapshot.</param>
    /// <param name="sourceTable">
    /// If the files are a copy of another table, that table's incarnation (unique identity); otherwise null.
    /// </param>
    /// <returns>The installation command to propose to the group. Its snapshot can be older than the other site's current state.</returns>
    /// <exception cref="IOException">
    /// The other site has no snapshot now or is unreachable, or this node's disk failed; call again later.
    /// </exception>
    /// <exception cref="TimeoutException">The other site did not answer in time; call again later.</exception>
    /// <exception cref="InvalidDataException">The snapshot is damaged, or of another incarnation of the table.</exception>
    /// <exception cref="TableClosedException">The group does not run on this node.</exception>
    Task<InstallCommand> StageRemoteSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, Incarnation? sourceTable, CancellationToken cancellationToken);

    /// <summary>
    /// Like <see cref="StageRemoteSnapshotAsync"/>, for files that this node can read. Those from <see cref="BuildSnapshotAsync"/> are
    /// linked, not copied.
    /// </summary>
    Task<InstallCommand> StageFilesAsync(
        long groupId, ISnapshotFileSet files, long minRevision, Incarnation? sourceTable, CancellationToken cancellationToken) =>
        StageRemoteSnapshotAsync(
            groupId, new ExternalSnapshotServer(files.Manifest, files.ReadAsync).HandleAsync, minRevision, sourceTable, cancellationToken);

    /// <summary>
    /// Like <see cref="StageRemoteSnapshotAsync"/>, for the same table at the upstream. Throws an <see cref="IOException"/> if the snapshot
    /// does not serve the purpose.
    /// </summary>
    Task<InstallCommand> StageUpstreamSnapshotAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, SnapshotPurpose purpose, CancellationToken cancellationToken);

    /// <summary>
    /// Downloads a snapshot with its history to this node, while the table goes on. A later call, or the staging for
    /// <see cref="SnapshotPurpose.History"/>, then fetches only the files that have changed. Throws like
    /// <see cref="StageRemoteSnapshotAsync"/>.
    /// </summary>
    Task DownloadHistoryAsync(long groupId, RemoteSnapshotRpc remote, long minRevision, CancellationToken cancellationToken);

    /// <summary>Returns why this node, as the group's leader, would refuse a command for lack of disk space, or null.</summary>
    string? GetDiskRefusal(long groupId, TableCommand command);

    /// <summary>
    /// Builds a table's files from records, which <see cref="StageFilesAsync"/> takes as a snapshot. The caller must dispose the
    /// result.
    /// </summary>
    /// <param name="revision">
    /// The new table's revision: at least 1, and no lower than any record's. The table's history begins after this revision.
    /// </param>
    /// <param name="epoch">The leader site's epoch, which is recorded in the new table.</param>
    /// <param name="historyBreak">The default if the records result from the earlier revisions. Otherwise, a break that skips them.</param>
    /// <param name="pages">
    /// The records, in any order. A key without a lease can appear more than once, in which case its last record wins.
    /// Ascending order is much faster.
    /// </param>
    /// <exception cref="IOException">Disk space is low.</exception>
    /// <exception cref="StorageException">The disk cannot be written.</exception>
    Task<ISnapshotFileSet> BuildSnapshotAsync(
        Incarnation incarnation, long revision, SiteEpoch epoch, HistoryBreak historyBreak,
        IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages, CancellationToken cancellationToken);

    /// <summary>
    /// Copies a table's files at its current revision. The copy uses hard links, so it takes no extra space until compaction replaces the
    /// original files.
    /// </summary>
    /// <param name="minRevision">The minimum revision of the copy. The group must have applied this revision already.</param>
    /// <exception cref="IOException">Too many copies are in progress on this node, or its disk failed.</exception>
    /// <exception cref="TimeoutException">The disk was too slow; call again.</exception>
    /// <exception cref="TableClosedException">The group does not run on this node.</exception>
    Task<ISnapshotFileSet> CheckpointTableAsync(long groupId, long minRevision, CancellationToken cancellationToken);

    /// <summary>
    /// Serves a snapshot's files, in checksummed chunks, to a node of another site that is running <see cref="StageRemoteSnapshotAsync"/>.
    /// </summary>
    /// <param name="clientId">Identifies the fetching node in all its calls.</param>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    /// <exception cref="InvalidOperationException">The group is not on this node.</exception>
    ValueTask<ReadOnlyMemory<byte>> ServeSnapshotAsync(
        Guid clientId, long groupId, byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <summary>
    /// Stops a group and moves its database and log to the quarantine directory. No data is deleted, and the group id becomes available
    /// again. Safe to repeat after a crash.
    /// </summary>
    /// <param name="epoch">
    /// The new leader site's epoch, if the table is quarantined because that site does not have it. Otherwise 0. See
    /// <see cref="ReplacedHistory.Epoch"/>.
    /// </param>
    /// <param name="closedSpec">For a group that does not run. Without it, that group is not among <see cref="ReplacedCopies"/>.</param>
    /// <returns>The directory that contains the group now.</returns>
    /// <exception cref="IOException">The group could not be moved; its id is still in use.</exception>
    /// <exception cref="InvalidDataException">The group's log is damaged; its id is still in use.</exception>
    ValueTask<string> QuarantineAsync(long groupId, long epoch, GroupSpec? closedSpec, CancellationToken cancellationToken);
}
