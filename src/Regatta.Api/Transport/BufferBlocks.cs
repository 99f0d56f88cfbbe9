using System.Numerics;

namespace Regatta.Api.Transport;

/// <summary>
/// The web server buffers its output in blocks of 4 KiB, unless a writer asks for more. Each block is rented, pinned and returned on its
/// own, which takes longer than to fill it.
/// </summary>
internal static class BufferBlocks
{
    public const int DefaultBytes = 4 << 10;
    public const int MaxBytes = 128 << 10;

    /// <summary>Returns the size of the largest block that so many bytes fill, or 0 if that is no more than the default.</summary>
    public static int LargestFilledBy(long bytes) =>
        bytes < 2 * DefaultBytes ? 0 : 1 << BitOperations.Log2((ulong)Math.Min(bytes, MaxBytes));
}
