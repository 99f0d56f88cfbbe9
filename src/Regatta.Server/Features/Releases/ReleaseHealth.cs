using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Health;

namespace Regatta.Server.Features.Releases;

/// <summary>Reports releases that are stuck or in progress, and the applications' feedback on them. Thread-safe.</summary>
internal sealed class ReleaseHealth(ReleaseHealthSummarizer releases, ReleaseFeedbackCollector feedback) : ISiteFindingSource, IReportPart
{
    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes) => releases.StuckReleases();

    public void AddToNodeReport(NodeHealth report) => report.Feedback.AddRange(feedback.CreateReport());

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        IEnumerable<TableFeedback> nodeFeedback = nodes.All.SelectMany(static node => node.Feedback);
        report.Feedback.AddRange(ReleaseFeedbackMerger.MergeNodes(nodeFeedback, isPartial: nodes.Unresponsive.Any()));
    }

    public void AddToStatus(HealthResponse status, Call call) => status.Releases.AddRange(releases.ListInProgress(call));
}
