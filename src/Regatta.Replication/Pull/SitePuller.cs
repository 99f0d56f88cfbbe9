using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>A table that a follower site replicates from the leader site, with its local Raft group.</summary>
/// <param name="Name">The table's name at the leader site.</param>
public sealed record PullTarget(string Name, Incarnation Incarnation, ITableGroup Group)
{
    /// <summary>The epoch of the leader site that this site follows. The table's puller is restarted when the epoch changes.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>A callback that can pause the table's replication. See <see cref="TablePuller.GetPause"/>.</summary>
    public Func<long, PullPause?>? GetPause { get; init; }

    public PullDiskPolicy? DiskPolicy { get; init; }

    /// <inheritdoc cref="TablePuller.History"/>
    public IHistorySource? History { get; init; }
}

/// <summary>
/// Runs a <c>TablePuller</c> for each table whose Raft group this node leads at a follower site. Starts and stops the pullers as tables and
/// Raft leaders change. It is safe for two nodes to pull the same table at once. Thread-safe.
/// </summary>
/// <param name="snapshots">
/// Fetches snapshots from the leader site. If null, a table that needs a snapshot stops replicating and reports why.
/// </param>
public sealed partial class SitePuller(
    Func<IEnumerable<PullTarget>> getTargets, long nodeId, bool comparesHistory, ILeaderSiteClient site, PullOptions options, Random random,
    TimeProvider time, ILogger<SitePuller> logger,
    ISnapshotSource? snapshots = null)
{
    private readonly ConcurrentDictionary<long, RunningPuller> _pullersByGroup = new();

    /// <inheritdoc cref="TablePuller.NextReconnection"/>
    public Func<Task>? NextReconnection { get; init; }

    /// <summary>Called whenever the leader site has answered that it lacks revisions of a table. Must not block.</summary>
    public Action? FoundLeaderBehind { get; init; }

    public PullStatus? GetStatus(long groupId) => Find(groupId)?.Status;

    public TablePuller? Find(long groupId) =>
        _pullersByGroup.TryGetValue(groupId, out RunningPuller? running) && !running.IsStopping ? running.Puller : null;

    /// <inheritdoc cref="TablePuller.RetryNow"/>
    public void RetryNow()
    {
        foreach (RunningPuller running in _pullersByGroup.Values)
            running.Puller.RetryNow();
    }

    /// <summary>Starts and stops table pullers as needed. When cancelled, stops all of them and waits for them to finish.</summary>
    /// <param name="nextChange">Returns a task that completes the next time the tables or their Raft leaders may have changed.</param>
    public async Task RunAsync(Func<Task> nextChange, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(nextChange);
        try
        {
            while (true)
            {
                Task changed = nextChange();
                Reconcile();
                IEnumerable<Task> ended = _pullersByGroup.Values.Select(static running => running.Task);
                await Task.WhenAny([changed, .. ended]).WaitAsync(cancellationToken).ConfigureAwait(false);
                cancellationToken.ThrowIfCancellationRequested();
            }
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            // The node is shutting down.
        }
        finally
        {
            foreach (RunningPuller running in _pullersByGroup.Values)
                running.Stop();
            await Task.WhenAll(_pullersByGroup.Values.Select(static running => running.Task))
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            foreach (RunningPuller running in _pullersByGroup.Values)
                running.Dispose();
        }
    }

    private void Reconcile()
    {
        foreach ((long groupId, RunningPuller ended) in _pullersByGroup.Where(static running => running.Value.Task.IsCompleted))
        {
            _pullersByGroup.TryRemove(groupId, out _);
            ended.Dispose();
        }

        HashSet<long> ledGroups = [];
        foreach (PullTarget target in getTargets())
        {
            if (target.Group.LeaderNodeId != nodeId)
                continue;
            ledGroups.Add(target.Group.GroupId);
            if (!_pullersByGroup.TryGetValue(target.Group.GroupId, out RunningPuller? running))
                _pullersByGroup[target.Group.GroupId] = Start(target);
            // Compare the name too. A leader site that was restored from older data might have given this group id to a different table.
            else if (running.Puller.Epoch != target.Epoch || running.Puller.Table != target.Name)
                running.Stop();
        }

        foreach ((long groupId, RunningPuller running) in _pullersByGroup)
        {
            if (!ledGroups.Contains(groupId))
                running.Stop();
        }
    }

    private RunningPuller Start(PullTarget target)
    {
        TablePuller puller = new(
            target.Group, target.Name, target.Incarnation, comparesHistory, site, options, random, time, logger, snapshots)
        {
            Epoch = target.Epoch,
            GetPause = target.GetPause,
            DiskPolicy = target.DiskPolicy,
            History = target.History,
            NextReconnection = NextReconnection,
            StreamEnded = () =>
            {
                if (GetStatus(target.Group.GroupId)?.State == PullState.LeaderBehind)
                    FoundLeaderBehind?.Invoke();
            },
        };
        CancellationTokenSource cancellation = new();
        LogStarts(target.Name, target.Group.GroupId, target.Group.Reader.Revision);
        // Started without Task.Run, so that the puller stays on the single thread of a simulation test.
        return new RunningPuller(puller, cancellation, RunAsync(puller, target, cancellation.Token));
    }

    private async Task RunAsync(TablePuller puller, PullTarget target, CancellationToken cancellationToken)
    {
        try
        {
            await puller.RunAsync(cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e)
        {
            // Only unexpected errors get here. A new puller starts when this one has ended.
            LogFailed(e, target.Name, target.Group.GroupId);
            await puller.DelayAsync(options.MinBackoff, cancellationToken).ConfigureAwait(false);
        }
    }

    [LoggerMessage(LogLevel.Information, "Replication of table {Table} (group {GroupId}) started on this node after revision {Revision}")]
    private partial void LogStarts(string table, long groupId, long revision);

    [LoggerMessage(LogLevel.Error, "Replication of table {Table} (group {GroupId}) failed. The node tries again")]
    private partial void LogFailed(Exception e, string table, long groupId);

    private sealed class RunningPuller(TablePuller puller, CancellationTokenSource cancellation, Task task) : IDisposable
    {
        public TablePuller Puller => puller;

        public Task Task => task;

        public bool IsStopping => cancellation.IsCancellationRequested;

        public void Stop() => cancellation.Cancel();

        public void Dispose() => cancellation.Dispose();
    }
}
