using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Platform;

namespace Regatta.Storage.Files;

/// <summary>Reads and writes a small file with a checksum: <c>[XXH3 of the content, u64 LE][content]</c>.</summary>
public static class ChecksummedFile
{
    /// <inheritdoc cref="DurableFile.Replace"/>
    public static void Write(string path, ReadOnlySpan<byte> content)
    {
        byte[] bytes = new byte[sizeof(ulong) + content.Length];
        BinaryPrimitives.WriteUInt64LittleEndian(bytes, XxHash3.HashToUInt64(content));
        content.CopyTo(bytes.AsSpan(sizeof(ulong)));
        DurableFile.Replace(path, bytes);
    }

    /// <returns>The content, or null if the file is missing, unreadable or damaged.</returns>
    public static byte[]? TryRead(string path)
    {
        if (TryReadBytes(path) is { Length: >= sizeof(ulong) } bytes
            && BinaryPrimitives.ReadUInt64LittleEndian(bytes) == XxHash3.HashToUInt64(bytes.AsSpan(sizeof(ulong))))
            return bytes[sizeof(ulong)..];
        return null;
    }

    /// <returns>All bytes of any file, or null if it is missing or the disk cannot read it.</returns>
    internal static byte[]? TryReadBytes(string path)
    {
        try
        {
            if (!File.Exists(path))
                return null;
            FileSystem.DropFromPageCache(path);
            return File.ReadAllBytes(path);
        }
        catch (IOException)
        {
            return null;
        }
    }
}
