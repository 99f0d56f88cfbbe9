using System.Globalization;

namespace Regatta.Api.Http.Kv;

/// <summary>The header Prefer of a request (RFC 7240). As the RFC requires, unknown and malformed preferences are ignored.</summary>
/// <remarks>Open Policy Agent sends <c>modes=snapshot,delta;wait=60</c>, so semicolons separate preferences, too.</remarks>
internal readonly struct Preferences(string? header)
{
    /// <summary>
    /// The content type that the client needs for a value, or null if any type will do. Open Policy Agent stops long polling unless
    /// responses have its bundle type. It sends no Accept header, so we recognize it by its preference <c>modes</c>.
    /// </summary>
    public string? ContentType => Find("modes") is null ? null : "application/vnd.openpolicyagent.bundles";

    /// <returns>How long the client wants to wait, capped at <paramref name="max"/>. Zero if it did not ask to wait.</returns>
    public TimeSpan Wait(TimeSpan max) => ulong.TryParse(Find("wait"), NumberStyles.None, CultureInfo.InvariantCulture, out ulong seconds)
        ? TimeSpan.FromSeconds(Math.Min(seconds, max.TotalSeconds))
        : TimeSpan.Zero;

    private string? Find(string name)
    {
        foreach (string preference in header?.Split(',', ';') ?? [])
        {
            if (preference.Split('=', 2, StringSplitOptions.TrimEntries) is [var key, var value]
                && key.Equals(name, StringComparison.OrdinalIgnoreCase))
                return value.Trim('"');
        }

        return null;
    }
}
