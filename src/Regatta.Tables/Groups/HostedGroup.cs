using Regatta.Core;
using Regatta.RaftLog;

namespace Regatta.Tables.Groups;

/// <summary>
/// A handle to a table's Raft group that stays valid when the group is restarted (after a snapshot installation or a failure of its Raft
/// instance). Requests that had no effect yet, and waits for a revision, are retried on the new instance.
/// </summary>
internal sealed class HostedGroup(TableGroup group) : ITableGroup
{
    private volatile TableGroup _current = group;
    private volatile TaskCompletionSource? _swap;

    public TableGroup Current => _current;

    public long GroupId => _current.GroupId;

    public ITableReader Reader => _current.Reader;

    public long Term => _current.Term;

    public long LeaderNodeId => _current.LeaderNodeId;

    public string? Fault => _swap is null ? _current.Fault : "The table is being restarted on this node; try again.";

    public string? Withheld => _current.Withheld;

    public GroupStatus Status => _current.Status;

    public async ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup seen = _current;
            ProposalOutcome outcome = await seen.ProposeAsync(command, cancellationToken).ConfigureAwait(false);
            // A proposal that failed with Stopped had no effect, so it is safe to retry if the group has been restarted.
            if (outcome.Failure != GroupFailure.Stopped || !await IsReplacedAsync(seen, cancellationToken).ConfigureAwait(false))
                return outcome;
        }
    }

    public async ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup seen = _current;
            BarrierOutcome outcome = await seen.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
            if (outcome.Failure != GroupFailure.Stopped || !await IsReplacedAsync(seen, cancellationToken).ConfigureAwait(false))
                return outcome;
        }
    }

    public ValueTask<long?> LastQuorumContactAsync(CancellationToken cancellationToken) =>
        _current.LastQuorumContactAsync(cancellationToken);

    public ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken) =>
        _current.MoveLeaderAsync(nodeId, cancellationToken);

    public async ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) => await WaitAsync(
        async group =>
        {
            await group.WaitForRevisionAsync(revision, cancellationToken).ConfigureAwait(false);
            return true;
        },
        cancellationToken).ConfigureAwait(false);

    public async Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken) => await WaitAsync(
        async group =>
        {
            await group.WaitForCompactionAsync(revision, cancellationToken).ConfigureAwait(false);
            return true;
        },
        cancellationToken).ConfigureAwait(false);

    public ValueTask<ExactView?> OpenViewAsync(long revision, CancellationToken cancellationToken) =>
        WaitAsync(group => group.OpenViewAsync(revision, cancellationToken), cancellationToken);

    public Task FlushIfAloneAsync(CancellationToken cancellationToken) => _current.FlushIfAloneAsync(cancellationToken);

    public ValueTask DisposeAsync() => _current.DisposeAsync();

    /// <summary>
    /// Stops the running instance of the group, and calls <paramref name="make"/> to start a new one on the same storage. Calls must not
    /// overlap.
    /// </summary>
    /// <param name="failed">Called if the restart fails, before the waiting requests learn of the failure.</param>
    public async Task SwapAsync(Func<Task<TableGroup>> make, Action<Exception> failed)
    {
        TaskCompletionSource swap = new(TaskCreationOptions.RunContinuationsAsynchronously);
        _swap = swap;
        try
        {
            await _current.StopAsync().ConfigureAwait(false);
            _current = await make().ConfigureAwait(false);
            _swap = null;
            swap.SetResult();
        }
        catch (Exception e)
        {
            failed(e);
            _swap = null;
            swap.SetException(e);
            // Mark the exception as observed, in case nobody awaits the task.
            _ = swap.Task.Exception;
            throw;
        }
    }

    private async ValueTask<T> WaitAsync<T>(Func<TableGroup, ValueTask<T>> wait, CancellationToken cancellationToken)
    {
        while (true)
        {
            TableGroup seen = _current;
            try
            {
                return await wait(seen).ConfigureAwait(false);
            }
            catch (TableClosedException) when (_swap is not null || seen != _current)
            {
                // The group is being restarted, so retry on the new instance. If the restart fails, the retry throws.
            }

            if (_swap is { } swap)
                await swap.Task.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>Waits for any restart in progress, then returns whether a new instance of the group has replaced <c>seen</c>.</summary>
    private async ValueTask<bool> IsReplacedAsync(TableGroup seen, CancellationToken cancellationToken)
    {
        if (_swap is { } swap)
            await swap.Task.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return _current != seen && !cancellationToken.IsCancellationRequested;
    }
}
