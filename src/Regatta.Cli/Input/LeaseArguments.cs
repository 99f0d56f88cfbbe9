using System.Globalization;
using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>Parses and formats lease ids (hexadecimal, as in etcdctl), and parses lease TTLs.</summary>
internal static class LeaseArguments
{
    /// <exception cref="CommandException">The text is not an id.</exception>
    public static long ParseId(string text)
    {
        if (long.TryParse(text, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out long id) && id != 0)
            return id;
        throw CommandException.UsageError($"\"{text}\" is not a valid lease ID", "enter it exactly as `regatta lease grant` printed it");
    }

    public static string FormatId(long id) => id.ToString("x", CultureInfo.InvariantCulture);

    /// <summary>Parses a duration as a lease TTL, rounded up to whole seconds.</summary>
    /// <exception cref="CommandException">The text is not a duration.</exception>
    public static long ParseTtlSeconds(string duration, string option) =>
        (long)Math.Ceiling(DurationArgument.Parse(duration, option, DurationArgument.MaxAge).TotalSeconds);
}
