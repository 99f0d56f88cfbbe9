using System.Globalization;
using System.Numerics;

namespace Regatta.Node.Options;

/// <summary>Parses sizes such as 4096, 64KiB, 4MiB and 1GiB. Units are powers of 1,024 and case-insensitive.</summary>
public static class ByteSize
{
    private static readonly string[] UnitNames = ["B", "KiB", "MiB", "GiB", "TiB"];
    private static readonly (string Suffix, int Shift)[] Units = [("KIB", 10), ("MIB", 20), ("GIB", 30), ("TIB", 40), ("B", 0)];

    /// <summary>Uses the largest unit that loses nothing.</summary>
    public static string Format(long bytes)
    {
        int power = bytes == 0 ? 0 : Math.Min(4, BitOperations.TrailingZeroCount(bytes) / 10);
        return string.Create(CultureInfo.InvariantCulture, $"{bytes >> (10 * power)}{UnitNames[power]}");
    }

    public static bool TryParse(string text, out long value, out string? problem)
    {
        problem = "must be a size in bytes, such as 1048576, 64KiB, 4MiB or 1GiB";
        ReadOnlySpan<char> digits = text.AsSpan().Trim();
        int shift = 0;
        foreach ((string suffix, int unit) in Units)
        {
            if (!digits.EndsWith(suffix, StringComparison.OrdinalIgnoreCase))
                continue;
            digits = digits[..^suffix.Length].TrimEnd();
            shift = unit;
            break;
        }
        if (!long.TryParse(digits, NumberStyles.None, CultureInfo.InvariantCulture, out value) || value > long.MaxValue >> shift)
            return false;
        value <<= shift;
        problem = null;
        return true;
    }
}
