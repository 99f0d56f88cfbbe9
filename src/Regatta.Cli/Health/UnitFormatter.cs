using System.Globalization;

namespace Regatta.Cli.Health;

internal static class UnitFormatter
{
    public static string FormatCount(long count, string noun) => $"{count} {noun}{(count == 1 ? "" : "s")}";

    /// <summary>Rounds up, so that an upper bound such as staleness is never understated.</summary>
    public static string FormatDuration(ulong milliseconds) => (milliseconds / 1000.0) switch
    {
        < 1 => $"{milliseconds}ms",
        < 120 and var seconds => FormatRoundedUp(seconds, "s"),
        < 2 * 3600 and var seconds => FormatRoundedUp(seconds / 60, "m"),
        < 48 * 3600 and var seconds => FormatRoundedUp(seconds / 3600, "h"),
        var seconds => FormatRoundedUp(seconds / (24 * 3600), "d"),
    };

    public static string FormatBytes(ulong bytes) => bytes switch
    {
        < 1 << 10 => $"{bytes} B",
        < 1 << 20 => FormatRoundedUp((double)bytes / (1 << 10), " KiB"),
        < 1 << 30 => FormatRoundedUp((double)bytes / (1 << 20), " MiB"),
        _ => FormatRoundedUp((double)bytes / (1 << 30), " GiB"),
    };

    private static string FormatRoundedUp(double value, string unit) =>
        Math.Round(value, value < 10 ? 1 : 0, MidpointRounding.ToPositiveInfinity).ToString(CultureInfo.InvariantCulture) + unit;
}
