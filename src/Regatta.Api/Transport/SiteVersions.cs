using System.Globalization;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Rejects calls between sites that have different <see cref="FormatVersion"/>s.</summary>
internal static class SiteVersions
{
    /// <summary>Returns an error message if the other site's format version is incompatible with this site's; otherwise null.</summary>
    public static string? Objection(string site, int version) =>
        FormatVersion.Mismatch(site, version) is { } mismatch ? $"{mismatch}: run the same build at all sites" : null;

    /// <summary>
    /// Throws if the calling site uses a different format version. The version is optional for the methods that Go Regatta (jamf/regatta)
    /// calls, because it never sends one.
    /// </summary>
    /// <param name="method">The method's name, such as <c>Log.Follow</c>.</param>
    /// <param name="stated">The value of <see cref="FormatVersionHeader"/>, or null if the header is absent.</param>
    /// <exception cref="ServerException">The calling site uses a different format version.</exception>
    public static void Admit(string method, string? stated)
    {
        if (stated is null && IsOfGoRegatta(method))
            return;
        int version = int.TryParse(stated, NumberStyles.None, CultureInfo.InvariantCulture, out int number) ? number : 0;
        if (Objection("the calling site", version) is { } objection)
            throw new ServerException(ErrorKind.FailedPrecondition, objection, WriteOutcome.NotApplied);
    }

    private static bool IsOfGoRegatta(string method) =>
        method is "Metadata.Get" or "Log.Replicate" or "Snapshot.Stream" || method.StartsWith("KV.", StringComparison.Ordinal);
}
