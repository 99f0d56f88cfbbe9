using System.Diagnostics;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Tables;

namespace Regatta.Server;

/// <summary>
/// A single-use wait for the first change in any of several signals or Raft groups. Register each source with <c>Of</c> before reading its
/// state, or a change can be missed. Not thread-safe.
/// </summary>
internal sealed class NextChange
{
    // The maximum number of Raft groups to subscribe to. Every wait subscribes again, so for more groups polling is cheaper.
    private const int MostGroups = 32;

    private static readonly ActivitySource MissedSignals = new("Regatta.MissedSignals");

    private readonly List<Task> _signals = [];
    private readonly List<(ITableGroup Group, long Revision, (SiteEpoch, long) Position)> _groups = [];

    /// <summary>
    /// How often to poll for changes that a Raft group does not signal, such as installing a snapshot that does not increase the revision.
    /// </summary>
    public static TimeSpan Unsignalled { get; } = TimeSpan.FromSeconds(1);

    private bool HasChanged => _signals.Exists(static signal => signal.IsCompleted)
        || _groups.Exists(static source => source.Position != PositionOf(source.Group));

    /// <summary>Waits until a condition holds, and checks it again after each change.</summary>
    /// <param name="holds">
    /// Evaluates the condition. It must first call <c>Of</c> on its argument for each signal or Raft group that the condition depends on.
    /// </param>
    /// <returns>False if the wait was cancelled.</returns>
    public static async Task<bool> TryUntilAsync(Func<NextChange, bool> holds, TimeProvider time, CancellationToken cancellationToken)
    {
        NextChange? previous = null;
        for (NextChange next = new(); !holds(next); (previous, next) = (next, new()))
        {
            if (cancellationToken.IsCancellationRequested)
                return false;
            await next.WaitAsync(time.Align(Unsignalled), time, cancellationToken);
        }

        // The poll turns a forgotten signal into a delay. This trace keeps it from hiding the bug, and the simulator fails on it.
        if (MissedSignals.HasListeners() && previous is { HasChanged: false } && !cancellationToken.IsCancellationRequested)
            MissedSignals.StartActivity($"{holds.Target}")?.Dispose();
        return true;
    }

    /// <summary>As <see cref="TryUntilAsync"/>, but throws if it is cancelled.</summary>
    public static async Task UntilAsync(Func<NextChange, bool> holds, TimeProvider time, CancellationToken cancellationToken)
    {
        if (!await TryUntilAsync(holds, time, cancellationToken))
            throw new OperationCanceledException(cancellationToken);
    }

    public void Of(params ReadOnlySpan<Signal> signals)
    {
        foreach (Signal signal in signals)
            _signals.Add(signal.Next);
    }

    /// <summary>
    /// Registers a Raft group, so that the wait ends when the group reaches a new revision of at least <paramref name="least"/>.
    /// </summary>
    public void Of(ITableGroup group, long least = 0) =>
        _groups.Add((group, Math.Max(least, group.Reader.Revision + 1), PositionOf(group)));

    /// <summary>
    /// Waits until a registered source changes, <paramref name="longest"/> elapses, or the token is cancelled. Never throws.
    /// </summary>
    public async Task WaitAsync(TimeSpan longest, TimeProvider time, CancellationToken cancellationToken)
    {
        if (_groups.Count + _signals.Count == 0)
        {
            await Task.Delay(longest, time, cancellationToken)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing | ConfigureAwaitOptions.ContinueOnCapturedContext);
            return;
        }

        if (_groups.Count > MostGroups && longest == Timeout.InfiniteTimeSpan)
            longest = Unsignalled;
        using CancellationTokenSource woken = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        List<Task> changes =
        [
            Task.Delay(longest, time, woken.Token),
            .. _signals,
            .. _groups.Take(MostGroups).Select(async one => await one.Group.WaitForRevisionAsync(one.Revision, woken.Token)),
        ];
        // WaitForRevisionAsync fails if its Raft group has stopped. That is not a change, so keep waiting for the other tasks.
        while (await Task.WhenAny(changes) is { Exception: not null } stopped)
            changes.Remove(stopped);
        EndOthers();

        void EndOthers() => woken.Cancel();
    }

    private static (SiteEpoch, long) PositionOf(ITableGroup group) => (group.Reader.Epoch, group.Reader.Revision);
}
