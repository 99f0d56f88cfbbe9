using System.Buffers.Binary;
using System.Globalization;
using System.Text;
using Regatta.Storage.Files;

namespace Regatta.Storage.DataDirectory;

/// <summary>
/// Detects that a data directory is a copy, such as a restored backup, which may lack writes that the node acknowledged after it was made.
/// The file <c>place</c> stores its own inode number and creation time, and these differ in a copy. Block-level clones are not detected,
/// nor are copies on systems that do not report creation times.
/// </summary>
internal static class CopyDetector
{
    private const string FileName = "place";

    /// <summary>False also when the directory was never marked, or the file was deleted.</summary>
    public static bool IsCopy(string root)
    {
        string file = Path.Combine(root, FileName);
        return File.Exists(file) && PlaceOf(file) is { } place && File.ReadAllText(file).Trim() is var written && written.Length > 0
            && written != place;
    }

    /// <summary>Marks the directory as an original. Durable when it returns.</summary>
    public static void Mark(string root)
    {
        string file = Path.Combine(root, FileName);
        string staging = file + ".tmp";
        File.Delete(staging);
        // Writing and renaming the file keep its inode and creation time.
        File.WriteAllBytes(staging, []);
        using (var stream = new FileStream(staging, FileMode.Open, FileAccess.Write))
        {
            stream.Write(Encoding.ASCII.GetBytes((PlaceOf(staging) ?? "") + "\n"));
            stream.Flush();
            DurableFile.Sync(stream.SafeFileHandle, staging);
        }

        File.Move(staging, file, overwrite: true);
        DurableFile.SyncDirectory(root);
    }

    /// <summary>Null: the system does not report it.</summary>
    private static string? PlaceOf(string file)
    {
        Span<byte> status = stackalloc byte[LibC.StatusBytes];
        try
        {
            if (LibC.Status(LibC.WorkingDirectory, file, 0, LibC.StatusInode | LibC.StatusBirth, ref status[0]) != 0)
                return null;
        }
        catch (EntryPointNotFoundException)
        {
            return null;
        }

        uint known = BinaryPrimitives.ReadUInt32LittleEndian(status);
        return (known & LibC.StatusBirth) == 0
            ? null
            : string.Create(
                CultureInfo.InvariantCulture,
                $"{BinaryPrimitives.ReadUInt64LittleEndian(status[LibC.InodeAt..])} "
                    + $"{BinaryPrimitives.ReadInt64LittleEndian(status[LibC.BirthAt..])}."
                    + $"{BinaryPrimitives.ReadUInt32LittleEndian(status[(LibC.BirthAt + 8)..]):d9}");
    }
}
