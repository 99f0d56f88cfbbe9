using Regatta.Server.Catalogue;

namespace Regatta.Server.Health;

/// <summary>Knows the sites whose clients do not see the revisions that this site's clients read. Must be thread-safe.</summary>
internal interface IRevisionVisibility
{
    /// <summary>Returns why the named site's clients see other revisions of the table, or null if they see the same.</summary>
    /// <param name="table">A table whose reads another table serves at this site.</param>
    string? ExplainOtherRevisions(ServedTable table, string site);
}
