using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>Finds the longest stage of a call. A read that never waits stays in the first stage, and so costs no clock reading.</summary>
internal struct CallStageTimer(long startedAt)
{
    private long _currentSince = startedAt;
    private long _longestTicks;

    public CallStage Current { get; private set; }

    /// <summary>The longest of the stages that have ended.</summary>
    public CallStage Longest { get; private set; }

    /// <summary>Ends the current stage, and begins another.</summary>
    public void Begin(CallStage stage, long now)
    {
        if (now - _currentSince > _longestTicks)
            (Longest, _longestTicks) = (Current, now - _currentSince);
        (Current, _currentSince) = (stage, now);
    }

    public readonly TimeSpan GetLongestDuration(TimeProvider time) => time.GetElapsedTime(0, _longestTicks);
}
