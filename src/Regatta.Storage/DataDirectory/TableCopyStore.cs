using System.Globalization;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// Manages the on-disk copies of one table. Each copy is a directory <c>tables/GROUP/NAME</c>, where GROUP is the table's Raft group id.
/// The Raft log records which copy is in use. The others are obsolete, or are snapshots waiting to be installed.
/// </summary>
/// <remarks>
/// <para>
/// NAME is a hexadecimal number. Downloaded snapshots use their content hash, and other copies use a counter that starts at
/// <see cref="InitialCopyId"/>. A directory gets its final name only when it is complete and synced, and is renamed before it is deleted.
/// </para>
/// <para>Methods that change files must not run concurrently, except <see cref="StageSnapshot"/>. All others are thread-safe.</para>
/// </remarks>
/// <param name="root">The path of <c>tables/GROUP</c>; the directory need not exist.</param>
public sealed class TableCopyStore(string root)
{
    public static readonly UInt128 InitialCopyId = 0;

    public IReadOnlyList<UInt128> CopyIds =>
        Directory.Exists(root) ? [.. Directory.EnumerateDirectories(root).Select(ParseCopyId).OfType<UInt128>()] : [];

    /// <summary>The history id of each copy whose <c>FLUSHED</c> file is intact.</summary>
    public IReadOnlyList<Guid> HistoryIds =>
        [.. CopyIds.Select(PathOf).Select(TryReadFlushed).OfType<AppliedState>().Select(static state => state.Incarnation.History)];

    /// <summary>Whether a directory name is a content hash, as used for downloaded snapshots, rather than a counter.</summary>
    public static bool IsContentHash(UInt128 name) => name > ulong.MaxValue;

    public string PathOf(UInt128 name) => Path.Combine(root, name.ToString("x", CultureInfo.InvariantCulture));

    /// <summary>
    /// Whether the table copy with the given name exists. If so, it is also durable, so it is safe to tell other nodes that this node has
    /// it.
    /// </summary>
    public bool Contains(UInt128 name)
    {
        if (!Directory.Exists(PathOf(name))) return false;
        // A concurrent call to StageSnapshot might have renamed the directory without having synced the rename yet.
        DurableFile.SyncDirectory(root);
        return true;
    }

    /// <summary>Durably moves a complete, synced copy of the table into the table's directory, under an unused name.</summary>
    /// <returns>The name given to the copy.</returns>
    public UInt128 Add(string directory)
    {
        UInt128 name = CopyIds.Where(static other => !IsContentHash(other)).DefaultIfEmpty(InitialCopyId).Max() + 1;
        DurableFile.CreateDirectory(root);
        DurableFile.MoveDirectory(directory, PathOf(name));
        return name;
    }

    /// <summary>
    /// Durably moves a complete, synced snapshot into the table's directory, using its content hash as the name. If an intact snapshot with
    /// that hash already exists, it is left in place, because it might be in use or have been reported to other nodes.
    /// </summary>
    public void StageSnapshot(UInt128 hash, string directory)
    {
        DurableFile.CreateDirectory(root);
        if (Contains(hash))
        {
            if (TryReadFlushed(PathOf(hash)) is not null) return;
            AtomicTableDirectory.Drop(PathOf(hash));
        }

        DurableFile.MoveDirectory(directory, PathOf(hash));
    }

    /// <summary>
    /// Lists the table's directories that can be deleted. Only the current database and the snapshots that can still be installed must be
    /// kept. A damaged snapshot can be deleted, because it can be fetched again.
    /// </summary>
    /// <param name="current">The directory name of the table's current database.</param>
    /// <param name="isNewer">Given a snapshot's applied state, returns whether the table can still install that snapshot.</param>
    public IReadOnlyList<string> ListObsolete(UInt128 current, Func<AppliedState, bool> isNewer)
    {
        if (!Directory.Exists(root)) return [];
        AtomicTableDirectory.DeleteLeftovers(root);
        return [.. CopyIds
            .Where(name => name != current && !(IsContentHash(name) && TryReadFlushed(PathOf(name)) is { } staged && isNewer(staged)))
            .Select(PathOf)];
    }

    /// <summary>Durably moves all copies of the table to another directory, if there are any. They must be closed.</summary>
    /// <param name="target">The destination. It must not exist, but its parent must.</param>
    public void MoveTo(string target)
    {
        if (Directory.Exists(root)) DurableFile.MoveDirectory(root, target);
    }

    /// <summary>
    /// Deletes the table's directory, if it exists, including any snapshots waiting to be installed. Safe to repeat after a crash.
    /// </summary>
    public void Drop() => AtomicTableDirectory.Drop(root);

    private static UInt128? ParseCopyId(string path)
    {
        string text = Path.GetFileName(path);
        bool isNumber = UInt128.TryParse(text, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out UInt128 name);
        return isNumber && name.ToString("x", CultureInfo.InvariantCulture) == text ? name : null;
    }

    /// <summary>Null if the copy's <c>FLUSHED</c> file is missing or damaged.</summary>
    private static AppliedState? TryReadFlushed(string path)
    {
        try
        {
            return FlushedStateFile.Read(path);
        }
        catch (StorageCorruptionException)
        {
            return null;
        }
    }
}
