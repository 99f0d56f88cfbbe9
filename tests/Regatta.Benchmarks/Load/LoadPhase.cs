namespace Regatta.Benchmarks.Load;

/// <summary>What all connections of a run do at the moment: warm up, measure, or end. Thread-safe.</summary>
internal sealed class LoadPhase
{
    private volatile bool _isMeasuring;
    private volatile bool _isOver;

    public bool IsMeasuring => _isMeasuring;

    /// <summary>No further requests; replies are still awaited.</summary>
    public bool IsOver => _isOver;

    public void BeginMeasurement() => _isMeasuring = true;

    public void EndMeasurement() => (_isMeasuring, _isOver) = (false, true);
}
