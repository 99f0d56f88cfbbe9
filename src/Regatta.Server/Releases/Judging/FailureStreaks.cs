using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Judging;

/// <summary>Counts how often each check has failed in a row, in each ring of one release. Has no clock or I/O. Not thread-safe.</summary>
internal sealed class FailureStreaks
{
    private readonly Dictionary<(string Ring, int Check), long> _failures = [];
    private long _release;

    /// <summary>
    /// Updates a health check's count of consecutive failures, and returns the result as evidence. A failure within the plan's limit is
    /// returned as pending: the bake timer keeps running, but the release cannot advance.
    /// </summary>
    /// <param name="check">The index of the check in the release plan.</param>
    public DatedEvidence Count(Decision decision, int check, Evidence result, TimeSpan now)
    {
        if (_release != decision.Release)
            _failures.Clear();
        _release = decision.Release;

        // Reset the failure count only when the check passes. A timeout must not reset it, because a dying service alternates between
        // errors and timeouts.
        if (result.Verdict == ReleaseVerdict.Pass)
            _failures.Remove((result.Ring, check));
        uint allowed = decision.Plan.Checks[check].AllowedFailures;
        if (result.Verdict != ReleaseVerdict.Fail || allowed == 0)
            return new DatedEvidence(result, now);

        long failures = _failures[(result.Ring, check)] = _failures.GetValueOrDefault((result.Ring, check)) + 1;
        Evidence counted = new(result) { Detail = $"{result.Detail} (failure {failures} in a row, {allowed} allowed)" };
        return failures > allowed ? new(counted, now) : new(new Evidence(counted) { Verdict = ReleaseVerdict.Pass }, Verdicts.Never);
    }
}
