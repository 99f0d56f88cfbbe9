using Microsoft.Win32.SafeHandles;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// A file that holds disk space for the time when another program has filled the disk. Its content is never read. A running node gives up
/// a quarter of it. The rest is for the next start, which must write before the node can serve reads. See
/// docs/design/storage.md#full-disks.
/// </summary>
public static class DiskReserveFile
{
    private const long MaxBytes = 128 << 20;

    /// <summary>Creates the file if the disk stays above the low-water mark, and shrinks it if the disk is full.</summary>
    /// <exception cref="IOException">The file cannot be changed; call again.</exception>
    public static void Adjust(string root, long freeBytes, long lowWaterBytes)
    {
        FileInfo file = new(PathIn(root));
        long reservedBytes = file.Exists ? file.Length : 0;
        long targetBytes = Math.Min(lowWaterBytes / 2, MaxBytes);
        if (reservedBytes < targetBytes && freeBytes + reservedBytes - targetBytes > lowWaterBytes + (lowWaterBytes / 10))
        {
            using SafeFileHandle handle = File.OpenHandle(file.FullName, FileMode.Create, FileAccess.Write, preallocationSize: targetBytes);
            RandomAccess.SetLength(handle, targetBytes);
            DurableFile.Sync(handle, file.FullName);
            DurableFile.SyncDirectory(root);
        }
        else if (reservedBytes >= targetBytes && freeBytes < targetBytes / 4)
        {
            using SafeFileHandle handle = File.OpenHandle(file.FullName, FileMode.Open, FileAccess.Write);
            RandomAccess.SetLength(handle, targetBytes - (targetBytes / 4));
        }
    }

    /// <summary>Deletes the file if a start might need its space.</summary>
    public static void ReleaseForStart(string root)
    {
        if (!File.Exists(PathIn(root)) || FreeSpace.BytesAvailable(root) >= MaxBytes)
            return;
        File.Delete(PathIn(root));
        // A journaling file system reuses the blocks only after it has committed the deletion.
        DurableFile.SyncDirectory(root);
    }

    private static string PathIn(string root) => Path.Combine(root, "reserve");
}
