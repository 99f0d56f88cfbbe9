using System.Globalization;
using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>Parses a duration argument: a number followed by ms, s, m or h.</summary>
/// <remarks>
/// The server has a separate duration parser for its options. Client commands do not reuse it, because loading the server's code would slow
/// their startup.
/// </remarks>
internal static class DurationArgument
{
    private static readonly (string Suffix, double Seconds)[] Units = [("ms", 0.001), ("s", 1), ("m", 60), ("h", 3600)];

    /// <param name="option">The option's name, for the error message.</param>
    /// <exception cref="CommandException">The text is not a duration.</exception>
    public static TimeSpan Parse(string text, string option) => TryParse(text, out TimeSpan value)
        ? value
        : throw CommandException.UsageError(
            $"{option}: \"{text}\" is not a duration from 1ms to 24h", "use a value such as 500ms, 5s or 1m");

    /// <summary>Parses the lifetime of a credential, which can also be a whole number of days.</summary>
    /// <inheritdoc cref="Parse"/>
    public static TimeSpan ParseCredentialLifetime(string text, string option)
    {
        string inHours = text.EndsWith('d') && ushort.TryParse(text[..^1], out ushort days) ? $"{days * 24}h" : text;
        return TryParse(inHours, TimeSpan.FromSeconds(1), TimeSpan.FromDays(3650), out TimeSpan value)
            ? value
            : throw CommandException.UsageError(
                $"{option}: \"{text}\" is not a duration from 1s to 3650d", "use a value such as 12h or 90d");
    }

    /// <summary>Parses a duration from 1 ms to 24 hours.</summary>
    public static bool TryParse(string text, out TimeSpan value) =>
        TryParse(text, TimeSpan.FromMilliseconds(1), TimeSpan.FromDays(1), out value);

    public static bool TryParse(string text, TimeSpan min, TimeSpan max, out TimeSpan value)
    {
        value = default;
        foreach ((string suffix, double seconds) in Units)
        {
            if (!text.EndsWith(suffix, StringComparison.Ordinal))
                continue;
            ReadOnlySpan<char> digits = text.AsSpan(0, text.Length - suffix.Length);
            if (!double.TryParse(digits, NumberStyles.AllowDecimalPoint, CultureInfo.InvariantCulture, out double number))
                continue;
            if (!(number * seconds >= min.TotalSeconds && number * seconds <= max.TotalSeconds))
                return false;
            value = TimeSpan.FromSeconds(number * seconds);
            return true;
        }
        return false;
    }
}
