using Microsoft.Win32.SafeHandles;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Finds the SST files of 1.0.0-rc.1, which have one Bloom filter and one index each. A read that misses the block cache loads the whole of
/// both. See decision 0087.
/// </summary>
internal static class UnpartitionedSstFinder
{
    /// <summary>A smaller file's filter is so small that a rewrite would gain nothing.</summary>
    private const long MinBytesToRewrite = 1 << 20;

    /// <summary>Covers the footer and the block before it, which lists the file's metadata blocks by name.</summary>
    private const int FooterReadBytes = 256;

    internal static HashSet<string> FindFilesWithFullFilter(string directory, IEnumerable<LiveFile> files) =>
    [
        .. files.Where(file => file is { Family: Family.Data, Bytes: >= MinBytesToRewrite } && HasFullFilter(directory, file))
            .Select(static file => file.Name),
    ];

    // RocksDB's C API does not return the properties of a single file.
    private static bool HasFullFilter(string directory, LiveFile file)
    {
        Span<byte> tail = stackalloc byte[FooterReadBytes];
        try
        {
            using SafeFileHandle handle = File.OpenHandle(Path.Join(directory, file.Name), share: FileShare.ReadWrite | FileShare.Delete);
            return tail[..RandomAccess.Read(handle, tail, file.Bytes - FooterReadBytes)].IndexOf("fullfilter."u8) >= 0;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // A compaction has replaced the file, or it is damaged. The check before the rewrite tells which.
            return true;
        }
    }
}
