using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>Counts how often each check has failed in a row, in each ring of one release. Has no clock or I/O. Not thread-safe.</summary>
internal sealed class CheckFailureStreaks
{
    private readonly Dictionary<(string Ring, int Check), long> _failureCounts = [];
    private long _releaseId;

    /// <summary>A failure within the plan's limit is pending: the bake timer keeps running, but the release cannot advance.</summary>
    /// <param name="checkIndex">The index of the check in the release plan.</param>
    public DatedEvidence RecordResult(Decision decision, int checkIndex, Evidence result, TimeSpan now)
    {
        if (_releaseId != decision.Release)
            _failureCounts.Clear();
        _releaseId = decision.Release;

        // Reset the failure count only when the check passes. A timeout must not reset it, because a dying service alternates between
        // errors and timeouts.
        if (result.Verdict == ReleaseVerdict.Pass)
            _failureCounts.Remove((result.Ring, checkIndex));
        uint allowed = decision.Plan.Checks[checkIndex].AllowedFailures;
        if (result.Verdict != ReleaseVerdict.Fail || allowed == 0)
            return new DatedEvidence(result, now);

        long failures = _failureCounts[(result.Ring, checkIndex)] = _failureCounts.GetValueOrDefault((result.Ring, checkIndex)) + 1;
        Evidence evidence = new(result) { Detail = $"{result.Detail} (failure {failures} in a row, {allowed} allowed)" };
        if (failures > allowed)
            return new(evidence, now);
        return new(new Evidence(evidence) { Verdict = ReleaseVerdict.Pass }, ReleaseVerdictRules.NotObserved);
    }
}
