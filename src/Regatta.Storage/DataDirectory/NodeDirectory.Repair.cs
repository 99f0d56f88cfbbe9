using System.Globalization;
using System.Text;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

// The repair of small files, and the directory's part in the repair of the Raft log. See
// docs/design/storage.md#damaged-small-files-and-logs.
public sealed partial class NodeDirectory
{
    /// <summary>What is wrong with the Raft log, while it is known to be damaged. Otherwise null.</summary>
    public string? LogDamage { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>
    /// Whether an earlier run may have voted or acknowledged entries. A node creates its Raft log before it joins a site, so a directory
    /// that belongs to a site and has no log has lost it. False once the node has discarded its log in order to recover.
    /// </summary>
    public bool MustHaveLog { get; private set; }

    /// <summary>
    /// What is wrong with <c>node.json</c>, if a node has used the directory, and neither that file nor its mirror can be read. Otherwise
    /// null. <see cref="Identity"/> is then a new one, which only <see cref="QuarantineLogAndTables"/> stores.
    /// </summary>
    public string? IdentityLoss { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>
    /// The latest epoch in which this node's site was promoted, or 0 if it never was. Unlike the catalogue, it does not need the log. Null
    /// if the file is lost, or the node has not finished its first start with this version.
    /// </summary>
    public long? PromotedEpoch =>
        long.TryParse(MirroredFile.Read(PromotedEpochPath), CultureInfo.InvariantCulture, out long epoch) ? epoch : null;

    public string LeaderSiteAddressesPath => Path.Combine(Root, "leader-addresses");

    private string PromotedEpochPath => Path.Combine(Root, "promoted");

    private string DamagedLogPath => Path.Combine(QuarantineRoot, "damaged-log");

    /// <summary>Whether the files show that this site has become the leader site, if its catalogue's are in the given epoch.</summary>
    public bool HasBecomeLeaderSite(SiteEpoch flushedEpoch)
    {
        if (flushedEpoch == Identity.PredecessorEpoch || PromotedEpoch > flushedEpoch.Number)
            return true;
        return flushedEpoch.Number == 0 ? Identity.LeadsFirstEpoch : flushedEpoch.Site == Identity.SiteId;
    }

    /// <summary>Like <see cref="HasBecomeLeaderSite"/>, but also true if no file shows whether the site was promoted.</summary>
    public bool MayBeLeaderSite(SiteEpoch flushedEpoch) => PromotedEpoch is null || HasBecomeLeaderSite(flushedEpoch);

    /// <param name="epoch">0 if this site does not lead. A stored epoch never decreases.</param>
    public void SetPromotedEpoch(long epoch)
    {
        if (PromotedEpoch is not { } stored || epoch > stored)
            MirroredFile.Write(PromotedEpochPath, Encoding.ASCII.GetBytes(epoch.ToString(CultureInfo.InvariantCulture)));
    }

    /// <summary>
    /// Compares each small file with its mirror, and rewrites the damaged one. All that one call finds counts as one of the
    /// <see cref="Repairs"/>. Safe while the node runs.
    /// </summary>
    /// <returns>The names of the files that were damaged, separated by commas. Null if there were none.</returns>
    /// <exception cref="StorageCorruptionException">A file and its mirror are both lost.</exception>
    /// <exception cref="IOException">A file cannot be written.</exception>
    public string? RepairSmallFiles(DateTimeOffset now)
    {
        IEnumerable<string> extraFiles = ListJoinFiles(Root).Concat(Directory.GetFiles(Root, "issuer-*.json*"))
            .Where(static path => Path.GetExtension(path) != ".tmp")
            .Select(static path => IsMirror(path) ? path[..^MirroredFile.MirrorSuffix.Length] : path).Distinct();
        List<string> files =
        [
            IdentityPath(Root), InitialSyncTargetsPath, AnnouncedEpochPath, OidcKeysPath, LeadershipObjectionsPath, WitnessVotePath,
            RestoredMarkerPath, CopyIdPath, PromotedEpochPath, RepairHistoryPath, RevokedKeysPath, .. extraFiles,
        ];
        // The node recovers from the loss of both copies of these two files.
        if (IdentityLoss is not null)
            files.Remove(IdentityPath(Root));
        if (MirroredFile.Read(InitialSyncTargetsPath) is null)
            files.Remove(InitialSyncTargetsPath);
        string names =
            string.Join(", ", files.Select(MirroredFile.Repair).OfType<string>().Select(path => Path.GetRelativePath(Root, path)));
        if (names.Length == 0)
            return null;
        Repairs.Record(names, now);
        return names;
    }

    /// <summary>
    /// Durably moves the closed log and tables to quarantine, so that the node recovers as if it had lost its disk. The small files stay.
    /// <see cref="CompleteRecovery"/> deletes what was moved.
    /// </summary>
    public void QuarantineLogAndTables()
    {
        if (IdentityLoss is null)
            ResetStoreIdForRecovery();
        DurableFile.CreateDirectory(DamagedLogPath);
        // The damaged log goes last, so that the next start repeats an interrupted move.
        foreach (string path in (string[])[TablesPath, LogPath])
        {
            // If a recovery is hit by damage too, keep the first copy. It is the complete one.
            string target = Path.Combine(DamagedLogPath, Path.GetFileName(path));
            if (Directory.Exists(target))
                AtomicTableDirectory.Drop(path);
            else
                DurableFile.MoveDirectory(path, target);
            DurableFile.CreateDirectory(path);
        }

        MustHaveLog = false;
        if (IdentityLoss is not null)
            ReplaceLostIdentity();
    }

    /// <summary>Durably replaces the closed log with another one. Quarantine keeps the latest log that was replaced.</summary>
    /// <param name="rebuiltPath">The directory of a closed, synced log.</param>
    public void ReplaceLog(string rebuiltPath)
    {
        // The directory is empty after a crash between the two moves.
        if (Directory.EnumerateFiles(LogPath).Any())
        {
            string target = Path.Combine(DamagedLogPath, Path.GetFileName(LogPath));
            DurableFile.CreateDirectory(DamagedLogPath);
            AtomicTableDirectory.Drop(target);
            DurableFile.MoveDirectory(LogPath, target);
        }

        AtomicTableDirectory.Drop(LogPath);
        DurableFile.MoveDirectory(rebuiltPath, LogPath);
    }

    // The node then joins its site like one with an empty disk.
    private void ReplaceLostIdentity()
    {
        if (IsCopy)
            AcceptCopiedDirectory();
        IsCopy = false;
        MirroredFile.Write(IdentityPath(Root), NodeIdentityFile.Encode(Identity));
        IdentityLoss = null;
    }

    private static bool IsMirror(string path) => Path.GetExtension(path) == MirroredFile.MirrorSuffix;

    private static string[] ListJoinFiles(string root) =>
        Directory.Exists(JoinCredentialsPath(root)) ? Directory.GetFiles(JoinCredentialsPath(root), "*", SearchOption.AllDirectories) : [];

    /// <summary>Operators delete voter.json from a restored disk image, so that the node becomes a new voter.</summary>
    private static void DeleteMirrorOfDeletedVote(string root)
    {
        string voterPath = Path.Combine(root, WitnessVoteFileName);
        if (File.Exists(voterPath) || !MirroredFile.Exists(voterPath))
            return;
        MirroredFile.Delete(voterPath);
        DurableFile.SyncDirectory(root);
    }
}
