namespace Regatta.Api.Transport;

/// <summary>Lets one log message through per interval, and counts the events that it stands for. Thread-safe.</summary>
internal sealed class LogThrottle(TimeSpan interval, TimeProvider time)
{
    private readonly Lock _gate = new();
    private long? _lastLogAt;
    private int _eventCount;

    /// <summary>Counts an event, and returns whether to log it.</summary>
    /// <param name="eventCount">The events since the last message, including this one.</param>
    public bool ShouldLog(out int eventCount)
    {
        lock (_gate)
        {
            eventCount = ++_eventCount;
            if (_lastLogAt is { } last && time.GetElapsedTime(last) < interval)
                return false;
            _lastLogAt = time.GetTimestamp();
            _eventCount = 0;
            return true;
        }
    }
}
