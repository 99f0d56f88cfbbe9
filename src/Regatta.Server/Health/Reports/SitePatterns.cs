using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Presence = Regatta.Protocol.V1Ext.RevisionAtSite.Types.Presence;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Selects sites by pattern. A pattern is a site name, or a prefix followed by <c>*</c>. An empty list selects all sites. A pattern that
/// matches nothing is an error, so that a mistyped name cannot make a client's check succeed on zero sites. All methods are pure.
/// </summary>
internal static class SitePatterns
{
    private const int MaxPatterns = 1000;

    // Longer than any site's name. Errors quote a pattern, and encoding a huge error takes many times its size.
    private const int MaxPatternLength = 1024;

    public static bool Matches(IList<string> patterns, string site) =>
        patterns.Count == 0 || patterns.Any(pattern => Placement.Matches(pattern, site));

    public static void ThrowUnlessEachMatches(IList<string> patterns, string[] sites)
    {
        if (patterns.Count > MaxPatterns)
            throw ServerError.Invalid($"the list of sites has more than {MaxPatterns} entries; use prefixes such as 'eu-*'").ToException();
        if (patterns.Any(static entry => entry.Length > MaxPatternLength))
            throw ServerError.Invalid($"a site's name has more than {MaxPatternLength} characters; use a prefix and *").ToException();
        if (FirstUnmatched(patterns, sites) is { } pattern)
            throw ServerError.FailedPrecondition(
                $"no known site matches '{pattern}'; use a name from `regatta site list`, or a prefix followed by *").ToException();
    }

    /// <summary>Builds the reply for a client that is waiting for a revision to reach the selected sites.</summary>
    /// <param name="isPartial">Whether the list of sites might be incomplete.</param>
    /// <exception cref="ServerException">A pattern matches no site that is allowed to have the table.</exception>
    public static RevisionSitesResponse BuildResponse(RevisionAtSite[] sites, IList<string> patterns, string table, bool isPartial)
    {
        ThrowUnlessEachMatches(patterns, [.. sites.Select(static site => site.Name)]);
        string[] eligible = [.. sites.Where(static site => site.Presence != Presence.Excluded).Select(static site => site.Name)];
        if (FirstUnmatched(patterns, eligible) is { } unmatched)
            throw ServerError.FailedPrecondition(
                $"no site that matches '{unmatched}' is allowed to replicate table '{table}'; name other sites, "
                + "or allow the table with `regatta limit set site-tables`")
                .ToException();

        RevisionSitesResponse reply = new() { Sites = { sites.Where(site => Matches(patterns, site.Name)) } };
        bool isComplete = !isPartial || (patterns.Count > 0 && !patterns.Any(static pattern => pattern.EndsWith('*')));
        reply.IsConfirmed = isComplete && reply.Sites.All(static site => site.Presence is Presence.Present or Presence.Excluded);
        return reply;
    }

    private static string? FirstUnmatched(IList<string> patterns, string[] sites) =>
        patterns.FirstOrDefault(pattern => !sites.Any(site => Placement.Matches(pattern, site)));
}
