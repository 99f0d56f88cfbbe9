using Regatta.RaftLog;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Lets concurrent linearizable reads share one leadership check (ReadIndex). A check is valid only for reads that arrived before it began,
/// so reads that arrive during a check wait for the next one. Thread-safe.
/// </summary>
/// <param name="confirmLeadership">
/// Runs one check: confirms the leadership, then waits until this node has applied everything that was committed before the check began.
/// </param>
internal sealed class ReadBarrier(Func<Task<BarrierOutcome>> confirmLeadership)
{
    private readonly Lock _gate = new();
    private bool _isCheckRunning;
    private ReadWaiters? _nextCheckWaiters;

    public async ValueTask<BarrierOutcome> WaitAsync(CancellationToken cancellationToken)
    {
        Task<BarrierOutcome> outcome;
        bool shouldStart;
        lock (_gate)
        {
            outcome = (_nextCheckWaiters ??= new ReadWaiters()).Join();
            shouldStart = !_isCheckRunning;
            _isCheckRunning = true;
        }

        if (shouldStart)
            _ = RunAsync();
        try
        {
            return await outcome.WaitAsync(cancellationToken).ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            return new BarrierOutcome(GroupFailure.Cancelled, "The call was cancelled before leadership was confirmed.");
        }
    }

    /// <summary>
    /// Runs one leadership check after another until no reads are waiting. Never throws: errors are passed to the waiting reads as failed
    /// outcomes.
    /// </summary>
    private async Task RunAsync()
    {
        while (true)
        {
            ReadWaiters waiters;
            lock (_gate)
            {
                if (_nextCheckWaiters is null)
                {
                    _isCheckRunning = false;
                    return;
                }

                waiters = _nextCheckWaiters;
                _nextCheckWaiters = null;
            }

            RaftMetrics.ReadBarriers.Add(1);
            BarrierOutcome outcome;
            try
            {
                outcome = await confirmLeadership().ConfigureAwait(false);
            }
            catch (Exception e)
            {
                outcome = new BarrierOutcome(GroupFailure.NoLeader, $"Leadership could not be confirmed: {e.Message}");
            }

            waiters.Complete(outcome);
        }
    }

    /// <summary>
    /// The reads that share one leadership check. They resume in batches, because one thread-pool work item per read would cost more than
    /// the read.
    /// </summary>
    private sealed class ReadWaiters
    {
        private const int ReadsPerWakeup = 8;

        private readonly List<TaskCompletionSource<BarrierOutcome>> _wakeupBatches = [];
        private int _readCount;

        /// <summary>The caller must hold the barrier's lock.</summary>
        public Task<BarrierOutcome> Join()
        {
            if (_readCount++ % ReadsPerWakeup == 0)
                _wakeupBatches.Add(new TaskCompletionSource<BarrierOutcome>());
            return _wakeupBatches[^1].Task;
        }

        /// <summary>Resumes the waiting reads on the thread pool, so that the calling thread can start the next leadership check.</summary>
        public void Complete(BarrierOutcome outcome)
        {
            foreach (TaskCompletionSource<BarrierOutcome> part in _wakeupBatches)
                ThreadPool.UnsafeQueueUserWorkItem(static work => work.part.SetResult(work.outcome), (part, outcome), preferLocal: false);
        }
    }
}
