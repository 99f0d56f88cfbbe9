using System.Collections.Immutable;
using System.Globalization;
using System.Text;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// A node's data directory: provides its paths and the node's stored identity, and locks it against other processes until disposed. Opening
/// it cleans up directories whose creation or deletion a crash interrupted.
/// </summary>
/// <remarks>
/// <code>
/// node.json              identity and state of the node
/// place                  inode and creation time, to detect a copy
/// arrivals.json          each table's name, and from which revision a copy of another site's is complete
/// epoch.json             the latest epoch that another site has announced
/// revoked-keys           the hashes of the keys whose certificates the node refuses
/// issuer.json            the public keys of the OpenID Connect issuer; issuer-NAME.json for each named one
/// refusals               nodes of other sites that object to this site's lead
/// voter.json             what the node has promised as a witness
/// join/                  key and certificate of a node that has joined with a token
/// repairs                RepairHistory
/// promoted               the latest epoch in which this site was promoted
/// NAME.mirror            MirroredFile, for each of the above except place
/// lock                   one process per directory
/// reserve                DiskReserveFile
/// log/                   RaftLogStore
/// tables/GROUP/NAME/     TableStore; see TableCopyStore
/// snapshots/GROUP/       a snapshot while it is being fetched
/// quarantine/GROUP/      data of a Raft group that is not in the site's list of tables, or that diverged from the leader's
/// leader-addresses       where to repair the catalogue from after a promotion
/// scrub.json             when the last scrub ended, and how far the current one has come
/// scratch/               emptied at every start
/// </code>
/// </remarks>
public sealed partial class NodeDirectory : IDisposable
{
    private const string WitnessVoteFileName = "voter.json";

    private readonly IDisposable _directoryLock;
    private readonly Lock _identityLock = new();
    private NodeIdentity _identity;

    private NodeDirectory(string path, NodeIdentity identity, bool isNew, IDisposable @lock)
    {
        Root = path;
        _identity = identity;
        IsNew = isNew;
        _directoryLock = @lock;
        IsCopy = DirectoryCopyDetector.IsCopy(path);
        IsOriginal = !IsCopy;
        Repairs = new RepairHistory(RepairHistoryPath);
        CopyId = ReadCopyId();
    }

    public RepairHistory Repairs { get; }

    public string Root { get; }

    public NodeIdentity Identity => Volatile.Read(ref _identity);

    /// <summary>Whether the directory was newly initialized when this instance opened it.</summary>
    public bool IsNew { get; }

    /// <summary>
    /// Whether the directory is a copy, and so might lack writes that the node acknowledged after the copy was made. False once
    /// <c>WipeForRecovery</c> has deleted the copied data, or after <see cref="CompleteStartFromCopy"/>.
    /// </summary>
    public bool IsCopy { get; private set; }

    /// <summary>
    /// False if the directory is a copy, such as a restored backup, and the node has not yet accepted its data with
    /// <c>AcceptCopiedDirectory</c> or wiped it with <c>WipeForRecovery</c>.
    /// </summary>
    public bool IsOriginal { get; private set; }

    public string LogPath => Path.Combine(Root, "log");

    public string TablesPath => Path.Combine(Root, "tables");

    /// <summary>
    /// The file that stores the revision that each table must reach to complete its initial sync from another site. The file might not
    /// exist.
    /// </summary>
    public string InitialSyncTargetsPath => Path.Combine(Root, "arrivals.json");

    /// <summary>The file that stores the latest epoch announced by another site. It might not exist.</summary>
    public string AnnouncedEpochPath => Path.Combine(Root, "epoch.json");

    /// <summary>The file with the public keys of the OpenID Connect issuer. It might not exist.</summary>
    public string OidcKeysPath => Path.Combine(Root, "issuer.json");

    /// <summary>Like <see cref="OidcKeysPath"/>, for an issuer that might have a name.</summary>
    public string OidcKeysPathOf(string name) => name.Length == 0 ? OidcKeysPath : Path.Combine(Root, $"issuer-{name}.json");

    /// <summary>The file with the hashes of revoked keys, one per line. It might not exist.</summary>
    public string RevokedKeysPath => Path.Combine(Root, "revoked-keys");

    /// <summary>The file that lists nodes of other sites that reject this site as the leader site. It might not exist.</summary>
    public string LeadershipObjectionsPath => Path.Combine(Root, "refusals");

    /// <summary>The file that stores this node's voting state as a witness. It might not exist.</summary>
    public string WitnessVotePath => Path.Combine(Root, WitnessVoteFileName);

    /// <summary>The directory with the key and certificate of a node that joined with a token. It might not exist.</summary>
    public static string JoinCredentialsPath(string root) => Path.Combine(root, "join");

    /// <summary>Emptied at every start.</summary>
    public string ScratchPath => Path.Combine(Root, "scratch");

    public string ScrubPositionPath => Path.Combine(Root, "scrub.json");

    public TableCopyStore GetTableCopies(long groupId) => new(Path.Combine(TablesPath, groupId.ToString(CultureInfo.InvariantCulture)));

    /// <summary>The directory for snapshot downloads, with one subdirectory per Raft group. It might not exist.</summary>
    public string SnapshotsPath => Path.Combine(Root, "snapshots");

    public string SnapshotPath(long groupId) => Path.Combine(SnapshotsPath, groupId.ToString(CultureInfo.InvariantCulture));

    /// <summary>The directory to which a Raft group's data is moved if the catalogue does not list the group.</summary>
    public string QuarantinePath(long groupId) => Path.Combine(QuarantineRoot, groupId.ToString(CultureInfo.InvariantCulture));

    /// <summary>The directory for quarantined table data and Raft logs. It might not exist.</summary>
    public string QuarantineRoot => Path.Combine(Root, "quarantine");

    /// <summary>
    /// Copies the identity, log and tables into <see cref="ScratchPath"/>, where they can be changed without affecting the original.
    /// RocksDB's immutable SST files are hard-linked to save space. The log and tables must be closed. The copy is not synced to disk.
    /// </summary>
    public NodeDirectory CloneToScratch()
    {
        string root = Path.Combine(ScratchPath, "clone");
        foreach (string source in (string[])[LogPath, TablesPath])
            DurableFile.CloneTree(source, Path.Combine(root, Path.GetFileName(source)), TableDatabase.IsDataFile);
        File.WriteAllBytes(IdentityPath(root), NodeIdentityFile.Encode(Identity));
        return OpenStopped(root);
    }

    /// <summary>
    /// Durably marks the start of <c>regatta site recover</c>. No node can start from this directory until
    /// <see cref="CompleteSiteRecover"/> is called.
    /// </summary>
    public void BeginSiteRecover() => UpdateIdentity(static identity => identity with { State = NodeState.Detaching });

    /// <summary>
    /// Completes <c>regatta site recover</c> by durably turning this directory into a new single-node site. The directory gets a new id,
    /// which becomes the site's id. This also gives the site a new secret key that the node's former peers do not know.
    /// </summary>
    /// <param name="predecessorEpoch">
    /// The epoch in which the node's former site was the leader site, or null if it was a follower site.
    /// </param>
    public void CompleteSiteRecover(SiteEpoch? predecessorEpoch, DateTimeOffset now)
    {
        AcceptCopiedDirectory();
        Guid storeId = predecessorEpoch is null ? Guid.NewGuid() : SiteEpoch.RecoveredSiteId(Guid.NewGuid(), now);
        UpdateIdentity(old => new NodeIdentity(old.Role, old.NodeId, old.HistoryId, storeId, NodeState.Member, [])
        {
            PredecessorEpoch = predecessorEpoch,
            FormatVersion = old.FormatVersion,
        });
    }

    /// <summary>Makes the node write <see cref="StorageVersion.Current"/> from now on. Durable when it returns.</summary>
    public void UpgradeFormat() => UpdateIdentity(static identity => identity with { FormatVersion = StorageVersion.Current });

    /// <summary>Durable when it returns.</summary>
    public void SetConfiguredAddress(string address) => UpdateIdentity(identity => identity with { ConfiguredAddress = address });

    /// <summary>Durably makes this node the only member of a new site. Call once, from one thread, instead of <see cref="Join"/>.</summary>
    /// <remarks>Create the Raft log first; see <see cref="MustHaveLog"/>.</remarks>
    public void BootstrapSingleNodeSite(Guid historyId)
    {
        UpdateIdentity(identity => ThrowUnlessNew(identity) with { HistoryId = historyId, State = NodeState.Member });
    }

    /// <summary>Durably records which site this directory belongs to. Call once, from one thread.</summary>
    /// <remarks>Create the Raft log first; see <see cref="MustHaveLog"/>.</remarks>
    /// <param name="founders">
    /// The ids of the data directories that the site was founded with. If this directory is not among them, the node must first recover, as
    /// if it had lost its disk.
    /// </param>
    public void Join(Guid historyId, ImmutableArray<Guid> founders)
    {
        UpdateIdentity(identity => ThrowUnlessNew(identity) with
        {
            HistoryId = historyId,
            Founders = founders,
            State = founders.Contains(identity.StoreId) ? NodeState.Member : NodeState.RecoveringLostDisk,
        });
    }

    /// <summary>Durably marks a recovering node as a full member of its site. Call this once the node has fetched every table.</summary>
    public void CompleteRecovery()
    {
        if (Identity.State != NodeState.RecoveringLostDisk)
            return;
        AtomicTableDirectory.Drop(DamagedLogPath);
        UpdateIdentity(static identity => identity with { State = NodeState.Member });
    }

    /// <summary>Durably stores the ids of the site's founding nodes. Once the node belongs to a site, stored ids stay.</summary>
    public void SetInitialNodeIds(ImmutableArray<long> ids) => UpdateIdentity(
        identity => identity.InitialNodeIds.IsEmpty || identity.State == NodeState.New ? identity with { InitialNodeIds = ids } : identity);

    /// <param name="nodes">Each node's address (HOST:PORT), keyed by node id.</param>
    public void SetNodes(ImmutableSortedDictionary<long, string> nodes) => UpdateIdentity(identity => identity with { Nodes = nodes });

    /// <summary>
    /// Whether the node was started from a restored copy of its directory, which might lack acknowledged writes. At the leader site, the
    /// flag is cleared only once the catalogue requires a history break in every table, so that no revision is reused.
    /// </summary>
    public bool MayLackWrites => MirroredFile.Exists(RestoredMarkerPath);

    /// <summary>Sets <see cref="MayLackWrites"/>. Setting the flag is synced to disk; clearing it is not.</summary>
    public void SetMayLackWrites(bool mayLack)
    {
        if (mayLack)
            MirroredFile.Write(RestoredMarkerPath, []);
        else
            MirroredFile.Delete(RestoredMarkerPath);
    }

    /// <summary>A random number for the node's latest start from a copy of its directory, or the one that it has inherited, or 0.</summary>
    public ulong CopyId { get; private set; }

    /// <summary>Durably takes over a peer's <see cref="CopyId"/>, unless this node has one. Thread-safe.</summary>
    public void InheritCopyId(ulong copyId)
    {
        lock (_identityLock)
        {
            if (CopyId == 0)
                SetCopyId(copyId);
        }
    }

    /// <summary>
    /// Keeps the data of a copied directory: durably sets <see cref="MayLackWrites"/>, chooses a new <see cref="CopyId"/>, and accepts the
    /// directory. Call it before other threads use the directory.
    /// </summary>
    public void ContinueFromCopy()
    {
        SetMayLackWrites(true);
        SetCopyId((ulong)Random.Shared.NextInt64(1, long.MaxValue));
        AcceptCopiedDirectory();
    }

    /// <summary>
    /// Clears <see cref="IsCopy"/>, as the next start would. Call it once the node has been part of a quorum: the site has then given up
    /// what the copy lacks, and the node has all that it has acknowledged since.
    /// </summary>
    public void CompleteStartFromCopy() => IsCopy = false;

    /// <summary>
    /// Durably marks a copied data directory, such as a restored backup, as the node's original one. Deletes the votes that the node stored
    /// as a witness. They could be outdated, because the node might have voted again after the copy was made.
    /// </summary>
    public void AcceptCopiedDirectory()
    {
        MirroredFile.Delete(WitnessVotePath);
        DurableFile.SyncDirectory(Root);
        DirectoryCopyDetector.MarkAsOriginal(Root);
        IsOriginal = true;
    }

    /// <summary>
    /// Durably deletes the log and tables, so that the node recovers as if it had lost its disk. Used when the data directory is a copy,
    /// which might lack writes that the node acknowledged after the copy was made.
    /// </summary>
    /// <remarks>Close the log and tables first. If the deletion is interrupted, the next start repeats it.</remarks>
    public void WipeForRecovery()
    {
        ResetStoreIdForRecovery();
        foreach (string path in (string[])[LogPath, TablesPath, SnapshotsPath])
        {
            if (Directory.Exists(path))
                Directory.Delete(path, recursive: true);
        }

        // The id belongs to the discarded data, so the peers' catalogue might lack it.
        MirroredFile.Delete(CopyIdPath);
        CopyId = 0;
        MustHaveLog = false;
        Prepare();
        AcceptCopiedDirectory();
        IsCopy = false;
    }

    /// <summary>Close everything in the directory first.</summary>
    public void Dispose() => _directoryLock.Dispose();

    private string RestoredMarkerPath => Path.Combine(Root, "restored");

    private string CopyIdPath => Path.Combine(Root, "copy-id");

    private ulong ReadCopyId()
    {
        if (!MirroredFile.Exists(CopyIdPath))
            return 0;
        // Any number is safe in place of a damaged one: the node then does not find it in the catalogue.
        return ulong.TryParse(MirroredFile.Read(CopyIdPath), CultureInfo.InvariantCulture, out ulong id) ? id : 1;
    }

    private void SetCopyId(ulong copyId)
    {
        CopyId = copyId;
        MirroredFile.Write(CopyIdPath, Encoding.ASCII.GetBytes(copyId.ToString(CultureInfo.InvariantCulture)));
    }

    private string RepairHistoryPath => Path.Combine(Root, "repairs");

    // Gives the directory a new id, because the votes and log entries recorded under the old id are about to be removed.
    private void ResetStoreIdForRecovery() =>
        UpdateIdentity(
            static identity =>
                identity with { State = NodeState.RecoveringLostDisk, Founders = identity.AllFounders, StoreId = Guid.NewGuid() });

    private NodeIdentity ThrowUnlessNew(NodeIdentity identity)
    {
        if (identity.State != NodeState.New)
            throw new InvalidOperationException($"{Root} belongs to history {identity.HistoryId:N} already.");
        return identity;
    }

    private void UpdateIdentity(Func<NodeIdentity, NodeIdentity> change)
    {
        lock (_identityLock)
        {
            NodeIdentity next = change(_identity);
            if (next.Equals(_identity))
                return;
            // Until the data is in quarantine, each start must find the loss again, and an operator can put the file back.
            if (IdentityLoss is null)
                MirroredFile.Write(IdentityPath(Root), NodeIdentityFile.Encode(next));
            Volatile.Write(ref _identity, next);
        }
    }
}
