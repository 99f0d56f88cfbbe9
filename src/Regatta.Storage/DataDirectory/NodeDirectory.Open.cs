using Regatta.Platform;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

public sealed partial class NodeDirectory
{
    /// <summary>Opens a node's directory, or creates it if it does not exist or is empty.</summary>
    /// <param name="historyId">
    /// The expected history id, which a leader site and all its follower sites share. If null, the stored id is used, or a new one is
    /// generated at the first start.
    /// </param>
    /// <exception cref="StorageRefusedException">The directory is in use, or its node id, role or history id does not match.</exception>
    /// <exception cref="StorageCorruptionException">
    /// <c>node.json</c> is damaged or missing, and nothing proves that the files are a node's. See <see cref="IdentityLoss"/>.
    /// </exception>
    public static NodeDirectory Open(string path, NodeRole role, long nodeId, Guid? historyId) => Open(
        path,
        role,
        nodeId,
        historyId,
        (role, nodeId) => new NodeIdentity(role, nodeId, historyId ?? Guid.NewGuid(), Guid.NewGuid(), NodeState.Member, []));

    private static NodeDirectory Open(
        string path, NodeRole role, long nodeId, Guid? historyId, Func<NodeRole, long, NodeIdentity> createIdentity)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(nodeId, 1);
        string root = Path.GetFullPath(path);
        CreateRoot(root);
        IDisposable directoryLock = AcquireLock(root);
        try
        {
            DeleteMirrorOfDeletedVote(root);
            NodeDirectory directory = Load(root, createIdentity(role, nodeId), directoryLock);
            VerifyIdentity(root, directory.Identity, role, nodeId, historyId);
            directory.Prepare();
            return directory;
        }
        catch
        {
            directoryLock.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Opens the directory of a node that learns from its peers which site it belongs to. A new directory belongs to no site until
    /// <see cref="Join"/> or <see cref="BootstrapSingleNodeSite"/> is called. Its random id is written to disk right away, so peers see the
    /// same id after a restart.
    /// </summary>
    /// <exception cref="StorageRefusedException">The directory is in use, or belongs to another node or role.</exception>
    /// <exception cref="StorageCorruptionException">
    /// <c>node.json</c> is damaged or missing, and nothing proves that the files are a node's. See <see cref="IdentityLoss"/>.
    /// </exception>
    public static NodeDirectory OpenOrCreate(string path, NodeRole role, long nodeId) =>
        Open(path, role, nodeId, null, static (role, nodeId) =>
            new NodeIdentity(role, nodeId, Guid.Empty, Guid.NewGuid(), NodeState.New, []));

    /// <summary>Throws if the directory contains a <c>node.json</c> that cannot be decoded. Does not modify the directory.</summary>
    /// <exception cref="StorageRefusedException">The directory uses a different format version.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged.</exception>
    public static void ThrowIfUnreadable(string path) => _ = ReadIdentity(path);

    /// <summary>Opens a stopped node's directory for an offline CLI command, without checking the node's role and id.</summary>
    /// <exception cref="StorageRefusedException">The path is not a data directory, or is in use.</exception>
    /// <exception cref="StorageCorruptionException"><c>node.json</c> is damaged.</exception>
    public static NodeDirectory OpenStopped(string path)
    {
        string root = Path.GetFullPath(path);
        if (!MirroredFile.Exists(IdentityPath(root)))
            throw new StorageRefusedException($"{root} is not a data directory: it has no file node.json.");
        IDisposable directoryLock = AcquireLock(root);
        try
        {
            DeleteMirrorOfDeletedVote(root);
            NodeIdentity identity = ReadIdentity(root) ?? throw new StorageCorruptionException(
                $"{IdentityPath(root)} is missing, and its mirror is damaged: restore it from a copy.");
            var directory = new NodeDirectory(root, identity, isNew: false, directoryLock);
            directory.Prepare();
            return directory;
        }
        catch
        {
            directoryLock.Dispose();
            throw;
        }
    }

    private static void CreateRoot(string root)
    {
        try
        {
            DurableFile.CreateDirectory(root);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new StorageException(
                $"The data directory {root} cannot be created: {e.Message} Choose a directory that this user can create and write to.", e);
        }
    }

    private static IDisposable AcquireLock(string root)
    {
        // Check the format before taking the lock, because locking writes to the directory.
        if (FindIdentityLoss(root) is null)
            ThrowIfUnreadable(root);
        if (File.Exists(IdentityPath(root)))
            DiskReserveFile.ReleaseForStart(root);
        return DirectoryLock.Acquire(LockPath(root));
    }

    private static string LockPath(string root) => Path.Combine(root, "lock");

    private static string IdentityPath(string root) => Path.Combine(root, "node.json");

    private static NodeIdentity? ReadIdentity(string root)
    {
        string file = IdentityPath(root);
        return MirroredFile.Read(file) is { } content ? NodeIdentityFile.Decode(file, content) : null;
    }

    private static NodeDirectory Load(string root, NodeIdentity newIdentity, IDisposable directoryLock)
    {
        if (FindIdentityLoss(root) is { } loss)
            return new NodeDirectory(root, newIdentity, isNew: false, directoryLock) { IdentityLoss = loss };
        if (ReadIdentity(root) is { } stored)
            return new NodeDirectory(root, stored, isNew: false, directoryLock) { MustHaveLog = stored.State != NodeState.New };
        ThrowUnlessEmpty(root);
        MirroredFile.Write(IdentityPath(root), NodeIdentityFile.Encode(newIdentity));
        return new NodeDirectory(root, newIdentity, isNew: true, directoryLock);
    }

    /// <inheritdoc cref="IdentityLoss"/>
    private static string? FindIdentityLoss(string root)
    {
        // A recovery deletes log/ and tables/ in the end, and other programs use these names too.
        string[] distinctiveFiles = ["node.json.mirror", "arrivals.json.mirror", "scrub.json", Path.Combine("log", "OPENED")];
        if (!distinctiveFiles.Any(name => File.Exists(Path.Combine(root, name))))
            return null;
        try
        {
            return ReadIdentity(root) is null ? $"{IdentityPath(root)} is missing" : null;
        }
        catch (StorageCorruptionException)
        {
            return $"{IdentityPath(root)} is damaged";
        }
    }

    private static void ThrowUnlessEmpty(string root)
    {
        // Allow lost+found, the key of a joined node, a request to create a site, and the files that a crashed first start can leave.
        string?[] names = [.. Directory.EnumerateFileSystemEntries(root).Select(Path.GetFileName)];
        string? unexpectedName =
            names.FirstOrDefault(name => name is not ("lock" or "node.json.tmp" or "node.json.mirror.tmp" or "lost+found" or "join"
                or "reserve" or InitRequestFileName or InitRequestFileName + ".tmp"));
        if (names.Any(static name => name is "log" or "tables"))
            throw new StorageCorruptionException(
                $"{IdentityPath(root)} is missing, but {root} holds a node's data: restore node.json from a copy, "
                    + "or give the node an empty data directory. If it is the only node of a leader site, "
                    + "promote another site or restore a backup instead.");
        if (unexpectedName is not null)
            throw new StorageRefusedException(
                $"{root} is not a data directory and not empty (it holds {unexpectedName}): choose an empty directory.");
    }

    private static void VerifyIdentity(string root, NodeIdentity stored, NodeRole role, long nodeId, Guid? historyId)
    {
        if (stored.State == NodeState.Detaching)
            throw new StorageRefusedException($"`regatta site recover` was interrupted in {root}: run it again, then start the node.");
        if (stored.Role != role)
            throw new StorageRefusedException(
                $"{root} belongs to a node of a {NodeIdentityFile.RoleName(stored.Role)} site and cannot be started as "
                    + $"{NodeIdentityFile.RoleName(role)}: the roles keep different data. Choose another data directory.");
        if (stored.NodeId != nodeId)
            throw new StorageRefusedException(
                $"{root} belongs to node {stored.NodeId} and cannot be started as node {nodeId}. "
                + "Check the node id and the data directory.");
        if (historyId is { } expectedId && expectedId != stored.HistoryId)
            throw new StorageRefusedException(
                $"{root} holds data from another leader site (history id {stored.HistoryId:N}, expected {expectedId:N}). " +
                "Choose another data directory.");
    }

    private void Prepare()
    {
        // Tools such as cp and tar do not sync what they write, so a power loss could destroy a copy after the node has begun to use it.
        if (IsCopy)
            DurableFile.SyncTree(Root, excludedPath: LockPath(Root));
        else
            DirectoryCopyDetector.MarkAsOriginal(Root);
        DurableFile.CreateDirectory(LogPath);
        DurableFile.CreateDirectory(TablesPath);
        if (Directory.Exists(ScratchPath)) Directory.Delete(ScratchPath, recursive: true);
        Directory.CreateDirectory(ScratchPath);
        foreach (string path in (string[])[Root, LogPath, TablesPath, ScratchPath])
            FileModes.RemoveWorldPermissions(path);
        AtomicTableDirectory.DeleteLeftovers(Root);
        AtomicTableDirectory.DeleteLeftovers(TablesPath);
    }
}
