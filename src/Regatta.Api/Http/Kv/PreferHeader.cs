using System.Globalization;

namespace Regatta.Api.Http.Kv;

/// <summary>Parses a request's Prefer header (RFC 7240). As the RFC requires, unknown and malformed preferences are ignored.</summary>
/// <remarks>
/// Semicolons are accepted as separators in addition to commas, because Open Policy Agent sends <c>modes=snapshot,delta;wait=60</c>.
/// </remarks>
internal readonly struct PreferHeader(string? header)
{
    /// <summary>
    /// The bundle content type if the client is Open Policy Agent (OPA); otherwise null. OPA stops long polling if a response has any other
    /// type. It sends no Accept header, so we recognize it by the <c>modes</c> preference.
    /// </summary>
    public string? OpaBundleContentType => Find("modes") is null ? null : "application/vnd.openpolicyagent.bundles";

    /// <returns>How long the client wants to wait, capped at <paramref name="max"/>. Zero if it did not ask to wait.</returns>
    public TimeSpan GetWaitTimeout(TimeSpan max)
    {
        if (ulong.TryParse(Find("wait"), NumberStyles.None, CultureInfo.InvariantCulture, out ulong seconds))
            return TimeSpan.FromSeconds(Math.Min(seconds, max.TotalSeconds));
        return TimeSpan.Zero;
    }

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
