using System.Globalization;
using Grpc.Core;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Api.Messages;

/// <summary>
/// Adds gRPC trailers to the read replies of the native API (regatta.v1): an upper bound on the staleness of the data, and the site that
/// answered.
/// </summary>
internal sealed class StalenessTrailers(ServerOptions options)
{
    /// <summary>In milliseconds, rounded up, when the answer was created; omitted if it is unknown.</summary>
    public const string StalenessName = "regatta-staleness-ms";

    public const string SiteName = "regatta-site";

    // Almost all answers have one of these values, which saves creating a string.
    private static readonly Metadata.Entry[] Usual = [.. Enumerable.Range(0, 1024).Select(static milliseconds => Entry(milliseconds))];

    // Percent-encoded like gRPC's status messages: trailers can only contain printable ASCII.
    private readonly Metadata.Entry _site = new(
        SiteName,
        options.ClusterName.All(static c => c is > ' ' and <= '~') ? options.ClusterName : Uri.EscapeDataString(options.ClusterName));

    public void Add(ServerCallContext context, in ReadOrigin origin)
    {
        Metadata trailers = context.ResponseTrailers;
        if (origin.Staleness is { } known && Freshness.Milliseconds(known) is var milliseconds)
            trailers.Add(milliseconds < Usual.Length ? Usual[milliseconds] : Entry(milliseconds));
        if (origin.Site != "")
            trailers.Add(origin.Site is null ? _site : new Metadata.Entry(SiteName, origin.Site));
    }

    private static Metadata.Entry Entry(long milliseconds) => new(StalenessName, milliseconds.ToString(CultureInfo.InvariantCulture));
}
