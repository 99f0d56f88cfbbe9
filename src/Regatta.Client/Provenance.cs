using System.Globalization;
using Grpc.Core;

namespace Regatta.Client;

/// <summary>Which site answered a read, and how stale the answer is.</summary>
/// <param name="Site">The name of the site that answered.</param>
/// <param name="Staleness">
/// Upper bound: the answer contains all writes that were acknowledged at least this long before it was created. Null: the node does not
/// know.
/// </param>
public sealed record Provenance(string Site, TimeSpan? Staleness)
{
    /// <summary>Null: the answer has no such metadata: it is no answer to a read, or comes from Go Regatta.</summary>
    internal static Provenance? Of(Metadata trailers) => trailers.GetValue("regatta-site") is { } site
        ? new Provenance(Uri.UnescapeDataString(site), long.TryParse(
            trailers.GetValue("regatta-staleness-ms"), CultureInfo.InvariantCulture, out long most)
            ? TimeSpan.FromMilliseconds(most)
            : null)
        : null;
}
