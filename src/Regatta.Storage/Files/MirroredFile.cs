using System.Collections.Concurrent;

namespace Regatta.Storage.Files;

/// <summary>Keeps a small file twice: as <c>NAME</c>, and with a checksum as <c>NAME.mirror</c>. Thread-safe.</summary>
/// <remarks>
/// The mirror is written first, so an intact mirror is never older than the file, and wins. Without one, the file wins. A write returns
/// when both are durable. See docs/design/storage.md#damaged-small-files-and-logs.
/// </remarks>
public static class MirroredFile
{
    internal const string MirrorSuffix = ".mirror";

    // A repair must not undo a concurrent write.
    private static readonly ConcurrentDictionary<string, Lock> Gates = new();

    public static bool Exists(string path) => File.Exists(path) || File.Exists(path + MirrorSuffix);

    /// <summary>Returns the content, or null if there is none. Changes nothing.</summary>
    public static byte[]? Read(string path) =>
        ChecksummedFile.TryRead(path + MirrorSuffix) ?? (File.Exists(path) ? File.ReadAllBytes(path) : null);

    /// <inheritdoc cref="DurableFile.Replace"/>
    public static void Write(string path, ReadOnlySpan<byte> content)
    {
        lock (GateOf(path))
        {
            ChecksummedFile.Write(path + MirrorSuffix, content);
            DurableFile.Replace(path, content);
        }
    }

    /// <summary>Deletes the file and its mirror. Does not sync their directory.</summary>
    public static void Delete(string path)
    {
        lock (GateOf(path))
        {
            File.Delete(path + MirrorSuffix);
            File.Delete(path);
        }
    }

    /// <summary>Rewrites the file from its mirror, or the mirror from the file, unless they agree.</summary>
    /// <returns>The path that was damaged, or null. A missing mirror does not count: an interrupted deletion leaves that.</returns>
    /// <exception cref="StorageCorruptionException">Both are lost.</exception>
    internal static string? Repair(string path)
    {
        string mirror = path + MirrorSuffix;
        lock (GateOf(path))
        {
            byte[]? fileContent = ChecksummedFile.TryReadBytes(path);
            if (ChecksummedFile.TryRead(mirror) is { } content)
            {
                if (fileContent is not null && fileContent.AsSpan().SequenceEqual(content))
                    return null;
                DurableFile.Replace(path, content);
                return path;
            }

            string? damagedPath = File.Exists(mirror) ? mirror : null;
            if (fileContent is not null)
                ChecksummedFile.Write(mirror, fileContent);
            else if (Exists(path))
                throw new StorageCorruptionException($"Neither {path} nor its mirror can be read. Check the disk, and replace the node.");
            return damagedPath;
        }
    }

    private static Lock GateOf(string path) => Gates.GetOrAdd(Path.GetFullPath(path), static _ => new Lock());
}
