using System.Globalization;
using Grpc.Core;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Api.Messages;

/// <summary>
/// Adds gRPC trailers to the read replies of the native API (regatta.v1): an upper bound on the staleness of the data, and the site that
/// answered.
/// </summary>
internal sealed class StalenessTrailers(ServerOptions options)
{
    /// <summary>The trailer with the data's staleness at the time of the reply, in milliseconds, rounded up. Omitted if unknown.</summary>
    public const string StalenessTrailerName = "regatta-staleness-ms";

    public const string SiteTrailerName = "regatta-site";

    // Prebuilt trailers for 0 to 1023 ms. They cover almost all replies, which avoids allocating a string for each.
    private static readonly Metadata.Entry[] TrailersByStalenessMs =
        [.. Enumerable.Range(0, 1024).Select(static milliseconds => CreateStalenessTrailer(milliseconds))];

    // The trailer with this site's name. Trailers allow only printable ASCII, so the name is percent-encoded if necessary.
    private readonly Metadata.Entry _siteTrailer = new(
        SiteTrailerName,
        options.ClusterName.All(static c => c is > ' ' and <= '~') ? options.ClusterName : Uri.EscapeDataString(options.ClusterName));

    public void Add(ServerCallContext context, in ReadOrigin origin)
    {
        Metadata trailers = context.ResponseTrailers;
        if (origin.Staleness is { } staleness)
        {
            long milliseconds = ReadFreshnessGate.CeilingMs(staleness);
            trailers.Add(
                milliseconds < TrailersByStalenessMs.Length ? TrailersByStalenessMs[milliseconds] : CreateStalenessTrailer(milliseconds));
        }

        if (origin.Site != "")
            trailers.Add(origin.Site is null ? _siteTrailer : new Metadata.Entry(SiteTrailerName, origin.Site));
    }

    private static Metadata.Entry CreateStalenessTrailer(long milliseconds) =>
        new(StalenessTrailerName, milliseconds.ToString(CultureInfo.InvariantCulture));
}
