using System.Globalization;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// Manages the on-disk copies ("states") of one table, each in a directory <c>tables/GROUP/NAME</c>, where GROUP is the id of its Raft
/// group. One copy is in use; the Raft log records which. The others are obsolete, or staged snapshots (complete, but not installed yet). A
/// directory gets its final name only when it is complete and synced, and is renamed before it is deleted.
/// </summary>
/// <remarks>
/// A name is a hexadecimal number: the hash of a staged snapshot's content, or else a counter. <see cref="First"/> is the state that the
/// table was created with. Methods that change files must not run concurrently, except <see cref="Stage"/>. All others are thread-safe.
/// </remarks>
/// <param name="root">The path of <c>tables/GROUP</c>; the directory need not exist.</param>
public sealed class TableStates(string root)
{
    /// <summary>The state of a new table.</summary>
    public static readonly UInt128 First = 0;

    /// <summary>The names of all states.</summary>
    public IReadOnlyList<UInt128> Names =>
        Directory.Exists(root) ? [.. Directory.EnumerateDirectories(root).Select(NameOf).OfType<UInt128>()] : [];

    /// <summary>True for the name of a staged snapshot, whether it was installed or not.</summary>
    public static bool IsContentHash(UInt128 name) => name > ulong.MaxValue;

    /// <summary>The directory of a state, whether it exists or not.</summary>
    public string PathOf(UInt128 name) => Path.Combine(root, name.ToString("x", CultureInfo.InvariantCulture));

    /// <summary>Whether a state exists. Durable when it returns true, so it may be confirmed to other nodes.</summary>
    public bool Holds(UInt128 name)
    {
        if (!Directory.Exists(PathOf(name))) return false;
        // A concurrent Stage may have renamed the directory and not synced that yet.
        DurableFile.SyncDirectory(root);
        return true;
    }

    /// <summary>Moves a complete, synced state here under a free name; durable when it returns.</summary>
    /// <returns>The name.</returns>
    public UInt128 Add(string directory)
    {
        UInt128 name = Names.Where(static other => !IsContentHash(other)).DefaultIfEmpty(First).Max() + 1;
        DurableFile.CreateDirectory(root);
        DurableFile.MoveDirectory(directory, PathOf(name));
        return name;
    }

    /// <summary>
    /// Moves a complete, synced snapshot here under the hash of its content; durable when it returns. An existing one is kept unless it is
    /// damaged, because it may already be confirmed or in use.
    /// </summary>
    public void Stage(UInt128 hash, string directory)
    {
        DurableFile.CreateDirectory(root);
        if (Holds(hash))
        {
            if (StateOf(PathOf(hash)) is not null) return;
            TableDirectory.Drop(PathOf(hash));
        }

        DurableFile.MoveDirectory(directory, PathOf(hash));
    }

    /// <summary>
    /// The directories that nobody needs any more: all but the table's state and staged snapshots that it can install. Damaged snapshots
    /// are obsolete, too: if one is requested again, it is fetched again.
    /// </summary>
    /// <param name="current">The table's state.</param>
    /// <param name="isNewer">Whether the table can install a snapshot of that state.</param>
    public IReadOnlyList<string> Obsolete(UInt128 current, Func<AppliedState, bool> isNewer)
    {
        if (!Directory.Exists(root)) return [];
        TableDirectory.CompleteInterrupted(root);
        return [.. Names.Where(name => name != current && !(IsContentHash(name) && StateOf(PathOf(name)) is { } staged && isNewer(staged)))
            .Select(PathOf)];
    }

    /// <summary>Moves all states elsewhere, durably; no error if there are none. Nothing may be open.</summary>
    /// <param name="target">Does not exist yet; its parent does.</param>
    public void MoveTo(string target)
    {
        if (Directory.Exists(root)) DurableFile.MoveDirectory(root, target);
    }

    /// <summary>Deletes all states; no error if there are none. Can be repeated after a crash.</summary>
    public void Drop() => TableDirectory.Drop(root);

    private static UInt128? NameOf(string path)
    {
        string text = Path.GetFileName(path);
        bool isNumber = UInt128.TryParse(text, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out UInt128 name);
        return isNumber && name.ToString("x", CultureInfo.InvariantCulture) == text ? name : null;
    }

    /// <summary>Null: the state is damaged.</summary>
    private static AppliedState? StateOf(string path)
    {
        try
        {
            return FlushedFile.Read(path);
        }
        catch (StorageCorruptionException)
        {
            return null;
        }
    }
}
