using System.Diagnostics;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Tables;

namespace Regatta.Server;

/// <summary>
/// A single-use wait for the first change in any of several signals or Raft groups. Register each source with <c>Register</c> before
/// reading its state, or a change can be missed. Not thread-safe.
/// </summary>
internal sealed class ChangeWaiter
{
    // The maximum number of Raft groups to subscribe to. Every wait subscribes again, so for more groups polling is cheaper.
    private const int MaxSubscribedGroups = 32;

    private static readonly ActivitySource MissedSignals = new("Regatta.MissedSignals");

    private readonly List<Task> _signals = [];
    private readonly List<(ITableGroup Group, long Revision, (SiteEpoch, long) Position)> _groups = [];

    /// <summary>
    /// How often to poll for changes that a Raft group does not signal, such as installing a snapshot that does not increase the revision.
    /// </summary>
    public static TimeSpan FallbackPollInterval { get; } = TimeSpan.FromSeconds(1);

    private bool HasChanged => _signals.Exists(static signal => signal.IsCompleted)
        || _groups.Exists(static source => source.Position != PositionOf(source.Group));

    /// <param name="condition">Must first call <c>Register</c> for each signal or Raft group that it depends on.</param>
    /// <returns>False if the wait was cancelled.</returns>
    public static async Task<bool> TryWaitUntilAsync(
        Func<ChangeWaiter, bool> condition, TimeProvider time, CancellationToken cancellationToken)
    {
        ChangeWaiter? previous = null;
        for (ChangeWaiter waiter = new(); !condition(waiter); (previous, waiter) = (waiter, new()))
        {
            if (cancellationToken.IsCancellationRequested)
                return false;
            await waiter.WaitAsync(time.Align(FallbackPollInterval), time, cancellationToken);
        }

        // The poll turns a forgotten signal into a delay. This trace keeps it from hiding the bug, and the simulator fails on it.
        if (MissedSignals.HasListeners() && previous is { HasChanged: false } && !cancellationToken.IsCancellationRequested)
            MissedSignals.StartActivity($"{condition.Target}")?.Dispose();
        return true;
    }

    public static async Task WaitUntilAsync(Func<ChangeWaiter, bool> condition, TimeProvider time, CancellationToken cancellationToken)
    {
        if (!await TryWaitUntilAsync(condition, time, cancellationToken))
            throw new OperationCanceledException(cancellationToken);
    }

    public void Register(params ReadOnlySpan<WakeAllSignal> signals)
    {
        foreach (WakeAllSignal signal in signals)
            _signals.Add(signal.Next);
    }

    public void Register(ITableGroup group, long minRevision = 0) =>
        _groups.Add((group, Math.Max(minRevision, group.Reader.Revision + 1), PositionOf(group)));

    /// <summary>Never throws, not even on a timeout or cancellation.</summary>
    public async Task WaitAsync(TimeSpan timeout, TimeProvider time, CancellationToken cancellationToken)
    {
        if (_groups.Count + _signals.Count == 0)
        {
            await Task.Delay(timeout, time, cancellationToken)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing | ConfigureAwaitOptions.ContinueOnCapturedContext);
            return;
        }

        if (_groups.Count > MaxSubscribedGroups && timeout == Timeout.InfiniteTimeSpan)
            timeout = FallbackPollInterval;
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        List<Task> changes =
        [
            Task.Delay(timeout, time, cancellation.Token),
            .. _signals,
            .. _groups.Take(MaxSubscribedGroups)
                .Select(entry => entry.Group.WaitForRevisionAsync(entry.Revision, cancellation.Token).AsTask()),
        ];
        // WaitForRevisionAsync fails if its Raft group has stopped. That is not a change, so keep waiting for the other tasks.
        while (await Task.WhenAny(changes) is { Exception: not null } stopped)
            changes.Remove(stopped);
        CancelOthers();

        void CancelOthers() => cancellation.Cancel();
    }

    private static (SiteEpoch, long) PositionOf(ITableGroup group) => (group.Reader.Epoch, group.Reader.Revision);
}
