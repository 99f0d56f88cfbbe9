using System.Collections.Concurrent;

namespace Regatta.Server;

/// <summary>Collects the node's <see cref="WorkLoop"/>s that keep failing, so that they show in its health. Thread-safe.</summary>
internal sealed class FailingLoops(TimeProvider time)
{
    private static readonly TimeSpan GracePeriod = TimeSpan.FromSeconds(30);

    // Flows into all loops that a component starts, so that none can forget to report.
    private static readonly AsyncLocal<(FailingLoops? Owner, string Component)> Scope = new();

    private readonly ConcurrentDictionary<object, (string Component, string Error, long FirstAt, long LastAt)> _failures = new();

    /// <summary>The loops that have done nothing but fail for half a minute.</summary>
    public IEnumerable<(string Component, string Error)> List() => _failures.Values
        .Where(loop => time.GetElapsedTime(loop.FirstAt, loop.LastAt) >= GracePeriod)
        .Select(static loop => (loop.Component, loop.Error)).Order();

    /// <summary>Runs a component's background work. Its loops report to this instance.</summary>
    public Task RunAsync(string component, Func<Task> work)
    {
        Scope.Value = (this, component);
        Task running = work();
        Scope.Value = default;
        return running;
    }

    /// <param name="error">Null if the pass has succeeded, or the loop has ended.</param>
    public static void RecordPass(object loop, Exception? error) => Scope.Value.Owner?.Record(loop, Scope.Value.Component, error);

    private void Record(object loop, string component, Exception? error)
    {
        long now = time.GetTimestamp();
        if (error is null)
            _failures.TryRemove(loop, out _);
        else
            _failures[loop] = (component, error.Message, _failures.TryGetValue(loop, out var last) ? last.FirstAt : now, now);
    }
}
