using System.Globalization;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Rejects calls between sites that have different <see cref="WireVersion"/>s.</summary>
internal static class SiteWireVersionCheck
{
    public static string? DescribeMismatch(string site, int version) =>
        WireVersion.DescribeMismatch(site, version) is { } mismatch ? $"{mismatch}: run the same build at all sites" : null;

    /// <summary>The version is optional for the methods that Go Regatta (jamf/regatta) calls, because it never sends one.</summary>
    /// <param name="method">The method's name, such as <c>Log.Follow</c>.</param>
    /// <param name="versionHeader">The value of <see cref="FormatVersionHeaderHandler"/>, or null if the header is absent.</param>
    /// <exception cref="ServerException">The calling site uses a different wire version.</exception>
    public static void ThrowIfIncompatible(string method, string? versionHeader)
    {
        if (versionHeader is null && IsGoRegattaMethod(method))
            return;
        int version = int.TryParse(versionHeader, NumberStyles.None, CultureInfo.InvariantCulture, out int number) ? number : 0;
        if (DescribeMismatch("the calling site", version) is { } error)
            throw new ServerException(ErrorKind.FailedPrecondition, error, WriteOutcome.NotApplied);
    }

    private static bool IsGoRegattaMethod(string method) =>
        method is "Metadata.Get" or "Log.Replicate" or "Snapshot.Stream" || method.StartsWith("KV.", StringComparison.Ordinal);
}
