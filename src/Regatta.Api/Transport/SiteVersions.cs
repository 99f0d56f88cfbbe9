using System.Globalization;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Keeps sites of different <see cref="FormatVersion"/>s apart.</summary>
internal static class SiteVersions
{
    /// <summary>Why this site cannot work with another one; null: it can.</summary>
    public static string? Objection(string site, int version) =>
        FormatVersion.Mismatch(site, version) is { } mismatch ? $"{mismatch}: run the same build at all sites" : null;

    /// <summary>Checks a call on the port for sites. Go Regatta states no version, so its methods need none.</summary>
    /// <param name="method">Such as <c>Log.Follow</c>.</param>
    /// <param name="stated">The value of <see cref="FormatVersionHeader"/>; null: there is none.</param>
    /// <exception cref="ServerException">The caller has another version.</exception>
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
