using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Health;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// A site in another ring does store our ring's copy of a table. But its clients never see our revisions, because they read their own
/// ring's copy. Thread-safe.
/// </summary>
internal sealed class RingRevisionVisibility(StagedTables staged, ServerOptions options) : IRevisionVisibility
{
    public string? ExplainOtherRevisions(ServedTable table, string site)
    {
        if (staged.GetDecision(table)?.Plan is not { } plan)
            return null;

        string ring = plan.RingOf(site).Name;
        if (ring == plan.RingOf(options.ClusterName).Name)
            return null;
        return $"the site is in ring '{ring}', which has its own revisions; see `regatta release status`";
    }
}
