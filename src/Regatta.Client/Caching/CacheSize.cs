using System.Text;

namespace Regatta.Client.Caching;

/// <summary>Measures content for <c>CacheOptions.MaxBytes</c>.</summary>
internal static class CacheSize
{
    // The objects that hold one key: a leaf of the trie, an entry, a string and an array.
    private const int OverheadBytesPerKey = 256;

    public static long Of(TableEntry entry) => Of(Encoding.UTF8.GetByteCount(entry.Key), entry.Value.Length);

    public static long Of(int keyBytes, int valueBytes) => (long)keyBytes + valueBytes + OverheadBytesPerKey;

    /// <exception cref="CacheTooLargeException">The size exceeds the limit.</exception>
    public static void ThrowIfTooLarge(long bytes, long maxBytes, long revision)
    {
        if (bytes > maxBytes)
            throw new CacheTooLargeException(maxBytes, revision);
    }
}

/// <summary>Ends a list or a watch whose keys do not fit into the cache.</summary>
internal sealed class CacheTooLargeException(long maxBytes, long revision)
    : Exception($"the keys need more than the cache's limit of {maxBytes} bytes; use a longer prefix, or raise MaxBytes")
{
    public long Revision => revision;
}
