using System.Globalization;
using System.Text;

namespace Regatta.Protocol;

/// <summary>Parses and formats durations in Go's notation (100ms, 1.5s, 1m30s, 12h), extended by the unit d for days.</summary>
/// <remarks>The one parser for commands, node options, release plans and HTTP parameters. Rounds down to whole milliseconds.</remarks>
internal static class DurationText
{
    private static readonly (string Suffix, long Ticks)[] UnitSuffixes =
    [
        ("d", TimeSpan.TicksPerDay), ("h", TimeSpan.TicksPerHour), ("ms", TimeSpan.TicksPerMillisecond), ("m", TimeSpan.TicksPerMinute),
        ("s", TimeSpan.TicksPerSecond),
    ];

    public static bool TryParse(string text, out TimeSpan value, out string? error)
    {
        error = "must be a duration, such as 100ms, 5s, 1m30s or 7d";
        value = default;
        ReadOnlySpan<char> rest = text.AsSpan().Trim();
        if (rest is ['+', ..])
            rest = rest[1..];
        if (rest.IsEmpty)
            return false;
        long total = 0;
        while (!rest.IsEmpty)
        {
            if (!TryReadComponent(ref rest, out long ticks) || ticks > long.MaxValue - total)
                return false;
            total += ticks;
        }
        value = TimeSpan.FromTicks(total - (total % TimeSpan.TicksPerMillisecond));
        error = null;
        return true;
    }

    /// <summary>Formats a duration with the largest unit first, omitting units that are zero. A zero duration is "0s".</summary>
    public static string Format(TimeSpan value)
    {
        StringBuilder text = new();
        long rest = value.Ticks;
        foreach ((string suffix, long ticks) in UnitSuffixes.OrderByDescending(unit => unit.Ticks))
        {
            if (rest / ticks > 0)
                text.Append(CultureInfo.InvariantCulture, $"{rest / ticks}{suffix}");
            rest %= ticks;
        }
        return text.Length > 0 ? text.ToString() : "0s";
    }

    private static bool TryReadComponent(ref ReadOnlySpan<char> rest, out long ticks)
    {
        ticks = 0;
        int digits = rest.IndexOfAnyInRange('a', 'z');
        if (digits <= 0
            || !decimal.TryParse(rest[..digits].Trim(), NumberStyles.AllowDecimalPoint, CultureInfo.InvariantCulture, out decimal count))
            return false;
        foreach ((string suffix, long unit) in UnitSuffixes)
        {
            if (!rest[digits..].StartsWith(suffix, StringComparison.Ordinal))
                continue;
            if (count > long.MaxValue / unit)
                return false;
            ticks = (long)(count * unit);
            rest = rest[(digits + suffix.Length)..];
            return true;
        }
        return false;
    }
}
