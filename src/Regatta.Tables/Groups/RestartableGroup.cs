using Regatta.Core;
using Regatta.RaftLog;

namespace Regatta.Tables.Groups;

/// <summary>
/// A handle to a table's Raft group that stays valid when the group is restarted (after a snapshot installation or a failure of its Raft
/// instance). Requests that had no effect yet, and waits for a revision, are retried on the new instance.
/// </summary>
internal sealed class RestartableGroup(TableGroup group) : ITableGroup
{
    private volatile TableGroup _current = group;
    private volatile TaskCompletionSource? _pendingRestart;

    public TableGroup Current => _current;

    public long GroupId => _current.GroupId;

    public ITableReader Reader => _current.Reader;

    public long Term => _current.Term;

    public long LeaderNodeId => _current.LeaderNodeId;

    public string? Fault => _pendingRestart is null ? _current.Fault : "The table is being restarted on this node; try again.";

    public string? UnavailableReason => _current.UnavailableReason;

    public GroupStatus Status => _current.Status;

    public async ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup instance = _current;
            ProposalOutcome outcome = await instance.ProposeAsync(command, cancellationToken).ConfigureAwait(false);
            // A proposal that failed with Stopped had no effect, so it is safe to retry if the group has been restarted.
            if (outcome.Failure != GroupFailure.Stopped
                || !await WaitForReplacementAsync(instance, cancellationToken).ConfigureAwait(false))
                return outcome;
        }
    }

    public ValueTask<BarrierOutcome> CheckLeadershipAsync(CancellationToken cancellationToken) =>
        _current.CheckLeadershipAsync(cancellationToken);

    public async ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup instance = _current;
            BarrierOutcome outcome = await instance.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
            if (outcome.Failure != GroupFailure.Stopped
                || !await WaitForReplacementAsync(instance, cancellationToken).ConfigureAwait(false))
                return outcome;
        }
    }

    public ValueTask<long?> GetLastQuorumContactAsync(CancellationToken cancellationToken) =>
        _current.GetLastQuorumContactAsync(cancellationToken);

    public ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken) =>
        _current.MoveLeaderAsync(nodeId, cancellationToken);

    public async ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) => await RetryOnRestartAsync(
        async group =>
        {
            await group.WaitForRevisionAsync(revision, cancellationToken).ConfigureAwait(false);
            return true;
        },
        cancellationToken).ConfigureAwait(false);

    public async Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken) => await RetryOnRestartAsync(
        async group =>
        {
            await group.WaitForCompactionAsync(revision, cancellationToken).ConfigureAwait(false);
            return true;
        },
        cancellationToken).ConfigureAwait(false);

    public ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken) =>
        RetryOnRestartAsync(group => group.OpenViewAsync(revision, cancellationToken), cancellationToken);

    public Task FlushIfSingleNodeAsync(CancellationToken cancellationToken) => _current.FlushIfSingleNodeAsync(cancellationToken);

    public ValueTask DisposeAsync() => _current.DisposeAsync();

    /// <summary>Calls must not overlap. The new instance uses the same storage.</summary>
    /// <param name="onFailure">Called if the restart fails, before the waiting requests learn of the failure.</param>
    public async Task RestartAsync(Func<Task<TableGroup>> startGroup, Action<Exception> onFailure)
    {
        TaskCompletionSource restart = new(TaskCreationOptions.RunContinuationsAsynchronously);
        _pendingRestart = restart;
        try
        {
            await _current.StopIfRunningAsync().ConfigureAwait(false);
            _current = await startGroup().ConfigureAwait(false);
            _pendingRestart = null;
            restart.SetResult();
        }
        catch (Exception e)
        {
            onFailure(e);
            _pendingRestart = null;
            restart.SetException(e);
            // Mark the exception as observed, in case nobody awaits the task.
            _ = restart.Task.Exception;
            throw;
        }
    }

    private async ValueTask<T> RetryOnRestartAsync<T>(Func<TableGroup, ValueTask<T>> wait, CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup instance = _current;
            try
            {
                return await wait(instance).ConfigureAwait(false);
            }
            catch (TableClosedException) when (_pendingRestart is not null || instance != _current)
            {
                // The group is being restarted, so retry on the new instance. If the restart fails, the retry throws.
            }

            if (_pendingRestart is { } restart)
                await restart.Task.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private async ValueTask<bool> WaitForReplacementAsync(TableGroup instance, CancellationToken cancellationToken)
    {
        if (_pendingRestart is { } restart)
            await restart.Task.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return _current != instance && !cancellationToken.IsCancellationRequested;
    }
}
