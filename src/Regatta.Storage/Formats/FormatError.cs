using Regatta.Storage.Rocks;

namespace Regatta.Storage.Formats;

internal static class FormatError
{
    internal static StorageCorruptionException Of(string directory, string family, ReadOnlySpan<byte> key, string problem)
    {
        const int MaxShownBytes = 64;
        string hex = Convert.ToHexStringLower(key[..Math.Min(key.Length, MaxShownBytes)]) + (key.Length > MaxShownBytes ? "..." : "");
        return RocksError.Corrupt(directory, $"the record of {family} key 0x{hex} {problem}");
    }
}
