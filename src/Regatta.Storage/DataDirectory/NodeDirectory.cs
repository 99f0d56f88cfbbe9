using System.Collections.Immutable;
using System.Globalization;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Storage.Files;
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
/// arrivals.json          from which revision each table of another site is complete
/// epoch.json             the latest epoch that another site has announced
/// issuer.json            the public keys of the OpenID Connect issuer
/// refusals               nodes of other sites that object to this site's lead
/// voter.json             what the node has promised as a witness
/// join/                  key and certificate of a node that has joined with a token
/// lock                   one process per directory
/// log/                   RaftLogStore
/// tables/GROUP/NAME/     TableStore; see TableStates
/// snapshots/GROUP/       a snapshot while it is being fetched
/// quarantine/GROUP/      data of a Raft group that is not in the site's list of tables, or that diverged from the leader's
/// scratch/               emptied at every start
/// </code>
/// </remarks>
public sealed class NodeDirectory : IDisposable
{
    private readonly IDisposable _lock;
    private readonly Lock _changing = new();
    private NodeIdentity _identity;

    private NodeDirectory(string path, NodeIdentity identity, bool isNew, IDisposable @lock)
    {
        Root = path;
        _identity = identity;
        IsNew = isNew;
        _lock = @lock;
        IsCopy = CopyDetector.IsCopy(path);
        IsInPlace = !IsCopy;
    }

    /// <summary>Full path of the directory.</summary>
    public string Root { get; }

    /// <summary>As stored.</summary>
    public NodeIdentity Identity => Volatile.Read(ref _identity);

    /// <summary>True if this start has created the directory.</summary>
    public bool IsNew { get; }

    /// <summary>True if the directory is a copy: it may lack what its node has acknowledged since.</summary>
    public bool IsCopy { get; }

    /// <summary>True if the directory is an original, or the copy was accepted or replaced.</summary>
    public bool IsInPlace { get; private set; }

    public string LogPath => Path.Combine(Root, "log");

    public string TablesPath => Path.Combine(Root, "tables");

    /// <summary>Need not exist.</summary>
    public string ArrivalsPath => Path.Combine(Root, "arrivals.json");

    /// <summary>Need not exist.</summary>
    public string AnnouncementPath => Path.Combine(Root, "epoch.json");

    /// <summary>The public keys of the OpenID Connect issuer. Need not exist.</summary>
    public string IssuerPath => Path.Combine(Root, "issuer.json");

    /// <summary>Need not exist.</summary>
    public string RefusalsPath => Path.Combine(Root, "refusals");

    /// <summary>Need not exist.</summary>
    public string VoterPath => Path.Combine(Root, "voter.json");

    /// <summary>What a node got for its join token; need not exist.</summary>
    public static string JoinPath(string root) => Path.Combine(root, "join");

    /// <summary>Emptied at every start.</summary>
    public string ScratchPath => Path.Combine(Root, "scratch");

    /// <summary>The states of a group's table.</summary>
    public TableStates States(long groupId) => new(Path.Combine(TablesPath, groupId.ToString(CultureInfo.InvariantCulture)));

    /// <summary>Contains a directory for each group for which a snapshot was or is being fetched; need not exist.</summary>
    public string SnapshotsPath => Path.Combine(Root, "snapshots");

    /// <summary>Where a group's snapshot is assembled while it is fetched. Related files have this name and a suffix.</summary>
    public string SnapshotPath(long groupId) => Path.Combine(SnapshotsPath, groupId.ToString(CultureInfo.InvariantCulture));

    /// <summary>Quarantine directory of a group that the catalogue does not know.</summary>
    public string QuarantinePath(long groupId) => Path.Combine(QuarantineRoot, groupId.ToString(CultureInfo.InvariantCulture));

    /// <summary>Contains the quarantined states and logs; need not exist.</summary>
    public string QuarantineRoot => Path.Combine(Root, "quarantine");

    /// <summary>Opens a node's directory, or creates it if it does not exist or is empty.</summary>
    /// <param name="history">The leader site's history id, if known; null: use the stored one, or generate one at the first start.</param>
    /// <exception cref="StorageRefusedException">The directory is in use, or belongs to another node, role or history.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged, or missing beside stored data.</exception>
    public static NodeDirectory Open(string path, NodeRole role, long nodeId, Guid? history) => Open(
        path,
        role,
        nodeId,
        history,
        (role, nodeId) => new NodeIdentity(role, nodeId, history ?? Guid.NewGuid(), Guid.NewGuid(), NodeState.Member, []));

    private static NodeDirectory Open(string path, NodeRole role, long nodeId, Guid? history, Func<NodeRole, long, NodeIdentity> first)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(nodeId, 1);
        string root = Path.GetFullPath(path);
        CreateRoot(root);
        IDisposable held = Acquire(root);
        try
        {
            NodeIdentity? stored = ReadIdentity(root);
            NodeIdentity identity = stored ?? FirstStart(root, first(role, nodeId));
            Verify(root, identity, role, nodeId, history);
            var directory = new NodeDirectory(root, identity, stored is null, held);
            directory.Prepare();
            return directory;
        }
        catch
        {
            held.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Opens the directory of a node that learns from other nodes which site it belongs to. After the first start it belongs to none until
    /// <see cref="Join"/> or <see cref="Found"/> is called. The store id is written before other nodes see it, so it stays the same after a
    /// restart.
    /// </summary>
    /// <exception cref="StorageRefusedException">The directory is in use, or belongs to another node or role.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged, or missing beside stored data.</exception>
    public static NodeDirectory OpenInSite(string path, NodeRole role, long nodeId) =>
        Open(path, role, nodeId, null, static (role, nodeId) =>
            new NodeIdentity(role, nodeId, Guid.Empty, Guid.NewGuid(), NodeState.New, []));

    /// <summary>Checks the identity in a directory, if it has one. Changes nothing.</summary>
    /// <exception cref="StorageRefusedException">It has another format version.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged.</exception>
    public static void ThrowIfUnreadable(string path) => _ = ReadIdentity(path);

    /// <summary>Opens the directory of a stopped node for a command, whatever its role and id.</summary>
    /// <exception cref="StorageRefusedException">It is no data directory, or is in use.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged.</exception>
    public static NodeDirectory OpenStopped(string path)
    {
        string root = Path.GetFullPath(path);
        if (!File.Exists(IdentityPath(root)))
            throw new StorageRefusedException($"{root} is not a data directory: it has no file node.json.");
        IDisposable held = Acquire(root);
        try
        {
            var directory = new NodeDirectory(root, ReadIdentity(root)!, isNew: false, held);
            directory.Prepare();
            return directory;
        }
        catch
        {
            held.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Copies identity, log and tables to a directory in <see cref="ScratchPath"/>, which can be changed without an effect on this one.
    /// RocksDB's table files never change, so they are hard links and cost no space. Nothing may be open. Not synced.
    /// </summary>
    public NodeDirectory Clone()
    {
        string root = Path.Combine(ScratchPath, "clone");
        foreach (string source in (string[])[LogPath, TablesPath])
            DurableFile.CloneTree(source, Path.Combine(root, Path.GetFileName(source)), static file => Path.GetExtension(file) == ".sst");
        File.Copy(IdentityPath(Root), IdentityPath(root));
        return OpenStopped(root);
    }

    /// <summary>From now on no node starts from this directory, until <see cref="CompleteDetach"/>. Durable when it returns.</summary>
    public void BeginDetach() => Change(static identity => identity with { State = NodeState.Detaching });

    /// <summary>
    /// Makes this directory a site of one node. The new store id is the site's id, and gives it a key that no former node knows. Durable
    /// when it returns.
    /// </summary>
    /// <param name="succeeds">See <see cref="NodeIdentity.Succeeds"/>.</param>
    public void CompleteDetach(SiteEpoch? succeeds, DateTimeOffset now)
    {
        TakeCopy();
        Guid store = succeeds is null ? Guid.NewGuid() : SiteEpoch.RecoveredSiteId(Guid.NewGuid(), now);
        Change(old => new NodeIdentity(old.Role, old.NodeId, old.History, store, NodeState.Member, []) { Succeeds = succeeds });
    }

    /// <summary>Stores <see cref="NodeIdentity.ConfiguredAddress"/>. Durable when it returns.</summary>
    public void SetConfiguredAddress(string address) => Change(identity => identity with { ConfiguredAddress = address });

    /// <summary>
    /// Makes this directory the only one of a new site. Durable when it returns. Call once, from one thread, instead of <see cref="Join"/>.
    /// </summary>
    public void Found(Guid history)
    {
        Change(identity => ThrowUnlessNew(identity) with { History = history, State = NodeState.Member });
    }

    /// <summary>Assigns the directory to a site. Durable when it returns. Call once, from one thread.</summary>
    /// <param name="founders">The stores that founded the site. If this one is not among them, it replaces a lost disk.</param>
    public void Join(Guid history, ImmutableArray<Guid> founders)
    {
        Change(identity => ThrowUnlessNew(identity) with
        {
            History = history,
            Founders = founders,
            State = founders.Contains(identity.Store) ? NodeState.Member : NodeState.Recovering,
        });
    }

    /// <summary>Ends the recovery: the node has fetched every table. Durable when it returns.</summary>
    public void Admit() =>
        Change(static identity => identity.State == NodeState.Recovering ? identity with { State = NodeState.Member } : identity);

    /// <summary>Stores with which nodes the site was founded, unless that is known. Durable when it returns.</summary>
    public void SetFirstNodes(ImmutableArray<long> ids) =>
        Change(identity => identity.FirstNodes.IsEmpty ? identity with { FirstNodes = ids } : identity);

    /// <summary>Stores the site's present nodes. Durable when it returns.</summary>
    /// <param name="nodes">HOST:PORT by id.</param>
    public void SetNodes(ImmutableSortedDictionary<long, string> nodes) => Change(identity => identity with { Nodes = nodes });

    /// <summary>The site continues from this copied directory, and has not yet made up for the writes that the copy may lack.</summary>
    public bool MayLackWrites => File.Exists(LacksWritesPath);

    /// <summary>Sets <see cref="MayLackWrites"/>. True is durable when it returns.</summary>
    public void SetMayLackWrites(bool mayLack)
    {
        if (mayLack)
            DurableFile.Replace(LacksWritesPath, []);
        else
            File.Delete(LacksWritesPath);
    }

    /// <summary>Accepts a copied directory as it is, except for its voter, which may have promised more since. Durable.</summary>
    public void TakeCopy()
    {
        File.Delete(VoterPath);
        DurableFile.SyncDirectory(Root);
        CopyDetector.Mark(Root);
        IsInPlace = true;
    }

    /// <summary>
    /// Deletes log and tables, so that the node starts as after the loss of its disk: the copy may lack acknowledged writes. Nothing may be
    /// open. Durable when it returns. If it is interrupted, the next start repeats it.
    /// </summary>
    public void StartOver()
    {
        // Take a new store id, because the votes and acknowledgements of the former one are being deleted.
        Change(static identity => identity with { State = NodeState.Recovering, Founders = identity.AllFounders, Store = Guid.NewGuid() });
        foreach (string path in (string[])[LogPath, TablesPath, SnapshotsPath])
        {
            if (Directory.Exists(path))
                Directory.Delete(path, recursive: true);
        }

        Prepare();
        TakeCopy();
    }

    /// <summary>Releases the lock. Everything in the directory must be closed before.</summary>
    public void Dispose() => _lock.Dispose();

    private string LacksWritesPath => Path.Combine(Root, "restored");

    private NodeIdentity ThrowUnlessNew(NodeIdentity identity) =>
        identity.State == NodeState.New
            ? identity
            : throw new InvalidOperationException($"{Root} belongs to history {identity.History:N} already.");

    private static void CreateRoot(string root)
    {
        try
        {
            DurableFile.CreateDirectory(root);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new StorageException(
                $"The data directory {root} cannot be created: {e.Message} Choose a directory that this user can create and write.", e);
        }
    }

    private static IDisposable Acquire(string root)
    {
        // First, because taking the lock writes to the directory.
        ThrowIfUnreadable(root);
        return DirectoryLock.Acquire(Path.Combine(root, "lock"));
    }

    private static string IdentityPath(string root) => Path.Combine(root, "node.json");

    private static NodeIdentity? ReadIdentity(string root)
    {
        string file = IdentityPath(root);
        return File.Exists(file) ? NodeIdentityFile.Decode(file, File.ReadAllBytes(file)) : null;
    }

    private void Change(Func<NodeIdentity, NodeIdentity> change)
    {
        lock (_changing)
        {
            NodeIdentity next = change(_identity);
            if (next.Equals(_identity))
                return;
            DurableFile.Replace(IdentityPath(Root), NodeIdentityFile.Encode(next));
            Volatile.Write(ref _identity, next);
        }
    }

    private static NodeIdentity FirstStart(string root, NodeIdentity identity)
    {
        // A crash during the first start may leave the lock and node.json.tmp.
        string? other = Directory.EnumerateFileSystemEntries(root).Select(Path.GetFileName)
            .FirstOrDefault(name => name is not ("lock" or "node.json.tmp" or "lost+found"));
        if (other is "log" or "tables")
            throw new StorageCorruptionException(
                $"{IdentityPath(root)} is missing, but {root} holds a node's data: restore node.json from a copy, "
                    + "or give the node an empty data directory.");
        if (other is not null)
            throw new StorageRefusedException(
                $"{root} is not a data directory and not empty (it holds {other}): choose an empty directory.");
        DurableFile.Replace(IdentityPath(root), NodeIdentityFile.Encode(identity));
        return identity;
    }

    private static void Verify(string root, NodeIdentity stored, NodeRole role, long nodeId, Guid? history)
    {
        if (stored.State == NodeState.Detaching)
            throw new StorageRefusedException($"`regatta site recover` was interrupted in {root}: run it again, then start the node.");
        if (stored.Role != role)
            throw new StorageRefusedException(
                $"{root} belongs to a node of a {NodeIdentityFile.RoleName(stored.Role)} site and cannot be started as "
                    + $"{NodeIdentityFile.RoleName(role)}: the roles keep different data. Choose another data directory.");
        if (stored.NodeId != nodeId)
            throw new StorageRefusedException(
                $"{root} belongs to node {stored.NodeId} and cannot be started as node {nodeId}: its votes and log are that node's. " +
                "Check the node id and the data directory.");
        if (history is { } wanted && wanted != stored.History)
            throw new StorageRefusedException(
                $"{root} belongs to history {stored.History:N} and cannot be started in history {wanted:N}: that is another leader site. " +
                "Choose another data directory.");
    }

    private void Prepare()
    {
        if (!IsCopy)
            CopyDetector.Mark(Root);
        DurableFile.CreateDirectory(LogPath);
        DurableFile.CreateDirectory(TablesPath);
        if (Directory.Exists(ScratchPath)) Directory.Delete(ScratchPath, recursive: true);
        Directory.CreateDirectory(ScratchPath);
        foreach (string path in (string[])[Root, LogPath, TablesPath, ScratchPath])
            FileModes.DenyOthers(path);
        TableDirectory.CompleteInterrupted(TablesPath);
    }
}
