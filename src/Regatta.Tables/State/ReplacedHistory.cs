using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Tables.State;

/// <summary>
/// Records which revisions were lost when a node's diverged copy of a table was replaced. The replacement comes from the Raft leader or
/// from a new leader site. The old copy and this record stay in the quarantine directory until an operator deletes them.
/// </summary>
/// <param name="Table">The table's name at that time.</param>
/// <param name="FirstRevision">
/// The first revision that might have been lost. Greater than <paramref name="LastRevision"/> if nothing was lost.
/// </param>
/// <param name="LastRevision">The last revision that this node had applied.</param>
/// <param name="LeaderNodeId">The Raft leader that sent the replacement; 0 if it came from the leader site.</param>
public sealed record ReplacedHistory(string Table, long FirstRevision, long LastRevision, long LeaderNodeId, DateTimeOffset At)
{
    private const string FileName = "replaced.json";

    /// <summary>
    /// The epoch of the new leader site whose history replaced this copy, or 0 if the copy was replaced for another reason. If a promotion
    /// has replaced it before its epoch began, this is the lowest number that the epoch can have.
    /// </summary>
    public long Epoch { get; init; }

    /// <summary>
    /// Whether the table was erased because this site is no longer allowed to store it. If so, the old copy is deleted instead of
    /// quarantined.
    /// </summary>
    public bool IsErased { get; init; }

    /// <summary>Whether the replacement discarded revisions that clients may already have seen.</summary>
    public bool HasLostRevisions => FirstRevision <= LastRevision;

    internal static IReadOnlyList<ReplacedCopy> ListAll(NodeDirectory directory)
    {
        if (!Directory.Exists(directory.QuarantineRoot))
            return [];
        List<ReplacedCopy> copies = [];
        foreach (string group in Directory.EnumerateDirectories(directory.QuarantineRoot).Order(StringComparer.Ordinal))
        {
            string parent = Path.Combine(group, GroupQuarantine.CopiesDirectoryName);
            foreach (string copy in Directory.Exists(parent) ? Directory.EnumerateDirectories(parent) : [])
            {
                if (ExistsIn(copy) && Read(copy) is { } history)
                    copies.Add(new ReplacedCopy(GroupQuarantine.ParseGroupId(group), group, copy, history));
            }
        }

        return copies;
    }

    /// <summary>
    /// Finds the revisions that a table loses when it is replaced by a new leader site's copy: those that the old leader site had accepted
    /// but the new one never received.
    /// </summary>
    /// <param name="isOwnEpoch">
    /// Whether this site leads in the old copy's epoch, and the new copy comes from another site. The old copy can then have forked within
    /// that epoch, because this site has written on old disks.
    /// </param>
    /// <returns>Null if the new copy contains the old copy's whole history.</returns>
    internal static ReplacedHistory? FindLostRevisions(
        string table, ITableReader oldTable, ITableReader newTable, bool isOwnEpoch, DateTimeOffset now)
    {
        long last = oldTable.Revision;
        bool mayHaveForked = isOwnEpoch && newTable.Epoch == oldTable.Epoch;
        if ((newTable.Epoch <= oldTable.Epoch && !mayHaveForked) || last == 0)
            return null;
        // Binary search for the first revision at which the two copies differ. Invariant: lastSame < that revision <= firstDifferent,
        // provided that both changelogs reach back that far.
        long lastSame = 0;
        long firstDifferent = Math.Min(last, newTable.Revision) + 1;
        while (firstDifferent - lastSame > 1)
        {
            long middle = lastSame + ((firstDifferent - lastSame) / 2);
            (ChainHashLookup oldRead, ChainHashLookup newRead) = (oldTable.ReadChainHash(middle), newTable.ReadChainHash(middle));
            if (oldRead.Found && newRead.Found && oldRead.Chain != newRead.Chain)
                firstDifferent = middle;
            else
                lastSame = middle;
        }

        bool isExact = oldTable.ReadChainHash(lastSame).Found && newTable.ReadChainHash(lastSame).Found;
        if (isExact && lastSame == last)
            return null;
        long firstLost = isExact ? lastSame + 1 : EstimateFirstLost(oldTable, newTable);
        return new ReplacedHistory(table, firstLost, last, 0, now) { Epoch = newTable.Epoch.Number + (mayHaveForked ? 1 : 0) };
    }

    /// <summary>
    /// Estimates the first revision that is lost by replacing the old copy of a table with the new one. Used when their changelogs no
    /// longer reach back to the point where they diverged.
    /// </summary>
    private static long EstimateFirstLost(ITableReader oldTable, ITableReader newTable)
    {
        long oldest = oldTable.ReadChainHash(oldTable.Revision).OldestRevision;
        if (newTable.Break == oldTable.Break)
            return oldest;
        // A table records the revision that it jumped from only for its latest history break. If the new copy is more than one break ahead
        // of the old copy, they could have diverged anywhere, so return revision 1.
        if (newTable.Break.EarlierBreakRevision != oldTable.Break.Revision)
            return 1;
        return Math.Min(oldest, newTable.Break.RevisionBeforeBreak + 1);
    }

    /// <summary>
    /// Whether the given database directory has a replacement record, which is written just before the database is replaced.
    /// </summary>
    internal static bool ExistsIn(string directory) => File.Exists(Path.Combine(directory, FileName));

    /// <summary>Used when the node crashed after writing the record but before replacing the database.</summary>
    internal static void DeleteMetadataFile(string directory) => File.Delete(Path.Combine(directory, FileName));

    /// <param name="directory">The directory of the database that is about to be replaced. The file is written there.</param>
    internal void Write(string directory) =>
        DurableFile.Replace(
            Path.Combine(directory, FileName), JsonSerializer.SerializeToUtf8Bytes(this, ReplacedJson.Default.ReplacedHistory));

    /// <summary>Returns null if the file is unreadable or malformed.</summary>
    internal static ReplacedHistory? Read(string directory)
    {
        try
        {
            return JsonSerializer.Deserialize(File.ReadAllBytes(Path.Combine(directory, FileName)), ReplacedJson.Default.ReplacedHistory);
        }
        catch (Exception e) when (e is JsonException or IOException)
        {
            return null;
        }
    }
}

/// <summary>
/// An old copy of a table that was replaced because it had diverged, and is kept in the quarantine directory for the operator.
/// </summary>
/// <param name="GroupId">The id of the table's Raft group at the time; it may belong to another table now.</param>
/// <param name="QuarantineDirectory">
/// The group's directory in the quarantine, which the operator deletes when the copy is no longer needed.
/// </param>
/// <param name="FilesPath">The subdirectory with the copy's files.</param>
public sealed record ReplacedCopy(long GroupId, string QuarantineDirectory, string FilesPath, ReplacedHistory History);

[JsonSerializable(typeof(ReplacedHistory))]
internal sealed partial class ReplacedJson : JsonSerializerContext;
