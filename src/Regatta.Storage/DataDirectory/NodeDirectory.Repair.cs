using System.Globalization;
using System.Text;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

// The repair of small files, and the directory's part in the repair of the Raft log. See docs/design/decisions/0078.
public sealed partial class NodeDirectory
{
    /// <summary>What is wrong with the Raft log, while it is known to be damaged. Otherwise null.</summary>
    public string? LogDamage { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>The latest epoch in which this node's site was promoted, or 0. Unlike the catalogue, it does not need the log.</summary>
    public long PromotedEpoch => long.TryParse(MirroredFile.Read(PromotedPath), CultureInfo.InvariantCulture, out long epoch) ? epoch : 0;

    public string LeaderAddressesPath => Path.Combine(Root, "leader-addresses");

    private string PromotedPath => Path.Combine(Root, "promoted");

    private string LostLogPath => Path.Combine(QuarantineRoot, "damaged-log");

    /// <summary>Whether this site may be the leader site, if the files of its catalogue are in the given epoch.</summary>
    public bool MayLead(SiteEpoch flushed) => flushed == Identity.Succeeds || PromotedEpoch > flushed.Number
        || (flushed.Number == 0 ? Identity.LeadsFirstEpoch : flushed.Site == Identity.Site);

    /// <summary>Durably raises <see cref="PromotedEpoch"/>.</summary>
    public void SetPromotedEpoch(long epoch)
    {
        if (epoch > PromotedEpoch)
            MirroredFile.Write(PromotedPath, Encoding.ASCII.GetBytes(epoch.ToString(CultureInfo.InvariantCulture)));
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
        IEnumerable<string> listed = JoinedFiles(Root).Concat(Directory.GetFiles(Root, "issuer-*.json*"))
            .Where(static path => Path.GetExtension(path) != ".tmp")
            .Select(static path => IsMirror(path) ? path[..^MirroredFile.Suffix.Length] : path).Distinct();
        string[] files =
        [
            IdentityPath(Root), ArrivalsPath, AnnouncementPath, IssuerPath, RefusalsPath, VoterPath, LacksWritesPath, PromotedPath,
            RepairsPath, RevokedKeysPath, .. listed,
        ];
        string names =
            string.Join(", ", files.Select(MirroredFile.Repair).OfType<string>().Select(path => Path.GetRelativePath(Root, path)));
        if (names.Length == 0)
            return null;
        Repairs.Record(names, now);
        return names;
    }

    /// <summary>
    /// Durably moves the closed log and tables to quarantine, so that the node recovers as if it had lost its disk. The small files stay.
    /// <see cref="Admit"/> deletes what was moved.
    /// </summary>
    public void QuarantineLogAndTables()
    {
        BeginRecovery();
        DurableFile.CreateDirectory(LostLogPath);
        // The damaged log goes last, so that the next start repeats an interrupted move.
        foreach (string path in (string[])[TablesPath, LogPath])
        {
            // If a recovery is hit by damage too, keep the first copy. It is the complete one.
            string target = Path.Combine(LostLogPath, Path.GetFileName(path));
            if (Directory.Exists(target))
                TableDirectory.Drop(path);
            else
                DurableFile.MoveDirectory(path, target);
            DurableFile.CreateDirectory(path);
        }
    }

    /// <summary>Durably replaces the closed log with another one. Quarantine keeps the latest log that was replaced.</summary>
    /// <param name="rebuilt">The directory of a closed, synced log.</param>
    public void ReplaceLog(string rebuilt)
    {
        // The directory is empty after a crash between the two moves.
        if (Directory.EnumerateFiles(LogPath).Any())
        {
            string target = Path.Combine(LostLogPath, Path.GetFileName(LogPath));
            DurableFile.CreateDirectory(LostLogPath);
            TableDirectory.Drop(target);
            DurableFile.MoveDirectory(LogPath, target);
        }

        TableDirectory.Drop(LogPath);
        DurableFile.MoveDirectory(rebuilt, LogPath);
    }

    private static bool IsMirror(string path) => Path.GetExtension(path) == MirroredFile.Suffix;

    private static string[] JoinedFiles(string root) =>
        Directory.Exists(JoinPath(root)) ? Directory.GetFiles(JoinPath(root), "*", SearchOption.AllDirectories) : [];

    /// <summary>Deletes the mirrors of files that were changed on purpose, by someone who does not know of mirrors.</summary>
    private static void DeleteOutdatedMirrors(string root)
    {
        // Operators delete voter.json from a restored disk image, so that the node becomes a new voter.
        string voter = Path.Combine(root, VoterName);
        IEnumerable<string> outdated = CopyDetector.IsMarkedWithoutMirrors(root)
            ? Directory.GetFiles(root).Concat(JoinedFiles(root)).Where(IsMirror)
            : File.Exists(voter) ? [] : [voter + MirroredFile.Suffix];
        foreach (string mirror in outdated.Where(File.Exists))
        {
            File.Delete(mirror);
            DurableFile.SyncDirectory(DurableFile.Parent(mirror));
        }
    }
}
