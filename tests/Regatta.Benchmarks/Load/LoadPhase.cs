namespace Regatta.Benchmarks.Load;

/// <summary>What all connections of a run do at the moment: warm up, measure, or end. Thread-safe.</summary>
internal sealed class LoadPhase
{
    private volatile bool _isMeasuring;
    private volatile bool _isFinished;

    public bool IsMeasuring => _isMeasuring;

    /// <summary>No further requests; replies are still awaited.</summary>
    public bool IsFinished => _isFinished;

    public void BeginMeasurement() => _isMeasuring = true;

    public void EndMeasurement() => (_isMeasuring, _isFinished) = (false, true);
}
