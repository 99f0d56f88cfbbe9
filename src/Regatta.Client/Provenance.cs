using System.Globalization;
using Grpc.Core;

namespace Regatta.Client;

/// <summary>Which site answered a read, and how stale the answer is.</summary>
/// <param name="Site">The name of the site that answered.</param>
/// <param name="Staleness">
/// An upper bound on the data's age: the answer includes all writes acknowledged at least this long before it was produced. Null if the
/// node does not know.
/// </param>
public sealed record Provenance(string Site, TimeSpan? Staleness)
{
    /// <summary>
    /// Reads the site and staleness from a response's trailers. Null if they are absent, as for writes or a Go Regatta server.
    /// </summary>
    internal static Provenance? FromTrailers(Metadata trailers)
    {
        if (trailers.GetValue("regatta-site") is not { } site)
            return null;
        TimeSpan? staleness = null;
        if (long.TryParse(trailers.GetValue("regatta-staleness-ms"), CultureInfo.InvariantCulture, out long stalenessMs))
            staleness = TimeSpan.FromMilliseconds(stalenessMs);
        return new Provenance(Uri.UnescapeDataString(site), staleness);
    }
}
