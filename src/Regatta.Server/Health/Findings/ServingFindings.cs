using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;
using static Regatta.Server.Health.NodeProblem;

namespace Regatta.Server.Health.Findings;

/// <summary>Reports the <see cref="NodeProblem">problems</see> that keep this node from serving, and its progress. Thread-safe.</summary>
internal sealed class ServingFindings(NodeReadiness readiness, NodeStallDetector stalls, WriteGate gate)
    : INodeFindingSource, ISiteFindingSource, IReportPart
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        IReadOnlyList<NodeProblem> problems = readiness.FindProblems();

        // A stall comes first, because it can be the cause of the other problems. Only the first few findings of a kind are shown.
        IEnumerable<NodeProblem> mostUrgentFirst = problems
            .OrderByDescending(static problem => problem is Stalled)
            .ThenByDescending(static problem => problem.BlocksReadiness);
        foreach (NodeProblem problem in mostUrgentFirst)
        {
            if (KindOf(problem, problems) is { } kind)
                yield return HealthFindings.Of(kind, problem.Describe());
        }
    }

    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes) =>
        HealthFindings.Of(Kind.DiskLow, readiness.FindProblems().OfType<LowDisk>().ToMessages());

    public void AddToNodeReport(NodeHealth report)
    {
        ImpairmentRank rank = stalls.CurrentImpairment;
        bool isBlocked = readiness.GetNotReadyReasons(includeDisk: false).Any(BlocksWhateverPeersDo);
        report.AcceptsWrites = gate.HasPassedStartup;
        report.Progress = new PeerProgress
        {
            IsServing = !rank.HasStalledDisk && !isBlocked,
            StaleTables = (uint)rank.StaleTableCount,
            IsCutOff = rank.IsCutOff,
        };
    }

    private static bool BlocksWhateverPeersDo(NodeProblem problem) => problem.BlocksReadiness && problem is not Stalled;

    private static bool RepeatsAnother(TableOverdue overdue, IReadOnlyList<NodeProblem> problems) =>
        !overdue.ServesPredecessor && problems.Contains(new TableSyncing(overdue.Table));

    /// <summary>Null if the problem is not a finding of this node.</summary>
    private Kind? KindOf(NodeProblem problem, IReadOnlyList<NodeProblem> problems) => problem switch
    {
        PeerUnreachable => Kind.NodeUnreachable,
        ReplicationCycle { BlocksReadiness: false } => Kind.Lagging,
        LowDisk => null,
        TableOverdue overdue when RepeatsAnother(overdue, problems) => null,
        Stalled stall when !IsOwnStall(stall.Impairment.Cause, problems) => null,
        _ => Kind.NotReady,
    };

    /// <summary>False if another problem, or a finding about the whole site, explains the stall.</summary>
    private bool IsOwnStall(StallCause cause, IReadOnlyList<NodeProblem> problems)
    {
        bool isOtherwiseReady = !problems.Any(BlocksWhateverPeersDo);
        return cause switch
        {
            StallCause.Disk => true,
            StallCause.NoLeader => isOtherwiseReady,
            StallCause.Stale when gate.IsLeaderSite => isOtherwiseReady,
            _ => stalls.HasHealthierPeer,
        };
    }
}
