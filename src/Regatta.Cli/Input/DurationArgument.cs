using Regatta.Cli.Running;
using Regatta.Protocol;

namespace Regatta.Cli.Input;

/// <summary>Parses an argument with <see cref="DurationText"/>, and checks its range.</summary>
internal static class DurationArgument
{
    /// <summary>The limit for lifetimes and ages.</summary>
    public static readonly TimeSpan MaxAge = TimeSpan.FromDays(3650);

    private static readonly TimeSpan Min = TimeSpan.FromMilliseconds(1);

    // Well below the longest delay of a timer.
    private static readonly TimeSpan MaxWait = TimeSpan.FromDays(7);

    /// <summary>Parses how long a command waits.</summary>
    /// <param name="option">The option's name, for the error message.</param>
    /// <exception cref="CommandException">The text is not a duration, or is out of range.</exception>
    public static TimeSpan Parse(string text, string option) => Parse(text, option, MaxWait);

    public static TimeSpan Parse(string text, string option, TimeSpan max) => Parse(text, option, Min, max);

    public static TimeSpan Parse(string text, string option, TimeSpan min, TimeSpan max)
    {
        if (!TryParse(text, min, max, out TimeSpan value))
        {
            throw CommandException.UsageError(
                $"{option}: \"{text}\" is not a duration from {DurationText.Format(min)} to {DurationText.Format(max)}",
                "use the units ms, s, m, h and d, as in 5s, 1m30s or 1d");
        }

        return value;
    }

    /// <summary>Parses a duration from 1 ms to <see cref="MaxAge"/>.</summary>
    public static bool TryParse(string text, out TimeSpan value) => TryParse(text, Min, MaxAge, out value);

    public static bool TryParse(string text, TimeSpan min, TimeSpan max, out TimeSpan value) =>
        DurationText.TryParse(text, out value, out _) && value >= min && value <= max;
}
