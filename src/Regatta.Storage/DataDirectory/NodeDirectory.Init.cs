using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

// The two files that exist only while a leader site is being created. See docs/design/consensus.md#creating-a-leader-site.
public sealed partial class NodeDirectory
{
    private const string InitRequestFileName = "init";

    /// <summary>Whether the catalogue may still lack the first administrator's rule. The node must serve nobody until it has it.</summary>
    public bool HasPendingAdministrator => File.Exists(PendingAdministratorPath);

    private string InitRequestPath => Path.Combine(Root, InitRequestFileName);

    private string PendingAdministratorPath => Path.Combine(Root, "first-admin");

    /// <summary>
    /// Durably stores a request to create a leader site, in place of an earlier one. It takes no lock, so the node may be running.
    /// </summary>
    /// <exception cref="StorageException">The directory belongs to a site or to a follower node, or has other files.</exception>
    public static void WriteInitRequest(string path, SiteInitRequest request)
    {
        string root = Path.GetFullPath(path);
        if (Directory.Exists(root))
            ThrowUnlessWithoutSite(root);
        else
            CreateRootForParentsOwner(root);
        string file = Path.Combine(root, InitRequestFileName);
        DurableFile.Replace(file, request.Encode());
        // The node may run as another user. The file has no secret.
        FileModes.Set(file, FileModes.PrivateFile | UnixFileMode.GroupRead | UnixFileMode.OtherRead);
    }

    /// <returns>Null if there is no request, or if its writer has not made it readable yet.</returns>
    public SiteInitRequest? ReadInitRequest()
    {
        try
        {
            return File.Exists(InitRequestPath) ? SiteInitRequest.Decode(File.ReadAllBytes(InitRequestPath)) : null;
        }
        catch (UnauthorizedAccessException)
        {
            return null;
        }
    }

    /// <summary>Call it once the directory belongs to a site, so that a request takes effect at most once.</summary>
    public void DeleteInitRequest() => DeleteDurably(InitRequestPath);

    /// <returns>Null unless <see cref="HasPendingAdministrator"/>.</returns>
    /// <exception cref="StorageCorruptionException">The file is damaged.</exception>
    public SiteInitRequest? ReadPendingAdministrator()
    {
        lock (_identityLock)
        {
            if (!HasPendingAdministrator)
                return null;
            return SiteInitRequest.Decode(ChecksummedFile.TryRead(PendingAdministratorPath) ?? throw new StorageCorruptionException(
                $"{PendingAdministratorPath} is damaged. This node has not served yet: give it an empty data directory."));
        }
    }

    /// <summary>Durable when it returns. Set it before the directory joins the site, and clear it after the rule is committed.</summary>
    public void SetPendingAdministrator(SiteInitRequest? request)
    {
        lock (_identityLock)
        {
            if (request is { Admin.Length: > 0 })
                ChecksummedFile.Write(PendingAdministratorPath, request.Encode());
            else
                DeleteDurably(PendingAdministratorPath);
        }
    }

    private static void ThrowUnlessWithoutSite(string root)
    {
        if (FindIdentityLoss(root) is { } loss)
            throw new StorageRefusedException($"{root} holds a node's data, although {loss}. Nothing was changed.");
        if (ReadIdentityUnlessEmpty(root) is not { } identity)
            return;
        if (identity.Role == NodeRole.Follower)
            throw new StorageRefusedException($"{root} belongs to a follower site, which needs no `regatta site init`.");
        if (identity.State != NodeState.New)
            throw new StorageRefusedException($"{root} already belongs to a site, so its node needs no further step. Nothing was changed.");
        // A node that has started knows its peers, even if the command cannot see its options.
        if (identity.InitialNodeIds is [var first, ..] && first != identity.NodeId)
            throw new StorageRefusedException(
                $"{root} belongs to node {identity.NodeId}, but only node {first} creates the site: run `regatta site init` there.");
    }

    // Looks at the files first, because a starting node can write its identity at any moment.
    private static NodeIdentity? ReadIdentityUnlessEmpty(string root)
    {
        try
        {
            ThrowUnlessEmpty(root);
            return null;
        }
        catch (StorageException) when (MirroredFile.Exists(IdentityPath(root)))
        {
            return ReadIdentity(root);
        }
    }

    // Root may prepare the directory for a service's user, who must then be able to write to it.
    private static void CreateRootForParentsOwner(string root)
    {
        string parent = DurableFile.Parent(root);
        if (!Directory.Exists(parent))
            CreateRootForParentsOwner(parent);
        CreateRoot(root);
        FileOwners.CopyOwnerIfRoot(parent, root);
    }

    private void DeleteDurably(string file)
    {
        if (!File.Exists(file))
            return;
        File.Delete(file);
        DurableFile.SyncDirectory(Root);
    }
}
