using System.Globalization;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Input;

internal static class RevisionOrTimeArgument
{
    /// <summary>Parses a revision (<c>1234</c>), a time (<c>2026-12-24T18:00:00Z</c>) or a duration before now (<c>90m</c>).</summary>
    /// <exception cref="CommandException">The text is not a revision, a time or a duration.</exception>
    public static PastState Parse(string text, TimeProvider clock)
    {
        if (ulong.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out ulong revision))
            return new PastState { Revision = revision };
        if (DurationArgument.TryParse(text, out TimeSpan ago))
            return new PastState { TimeMs = (clock.GetUtcNow() - ago).ToUnixTimeMilliseconds() };
        // Treat a time without a fraction as the end of that second. `kv history` prints only whole seconds, and a user who copies a
        // change's time from there expects that change to be included.
        if (!DateTimeOffset.TryParse(text, CultureInfo.InvariantCulture, DateTimeStyles.AssumeLocal, out DateTimeOffset time))
        {
            throw CommandException.UsageError(
                $"--to must be a revision, a time or a duration, not '{text}'",
                "give a revision (1234), a time (2026-12-24T18:00:00Z), or a duration (90m means 90 minutes ago)");
        }

        return new PastState { TimeMs = time.ToUnixTimeMilliseconds() + (text.Contains('.', StringComparison.Ordinal) ? 0 : 999) };
    }
}
