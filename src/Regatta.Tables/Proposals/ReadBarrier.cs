using Regatta.RaftLog;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Lets concurrent linearizable reads share one leadership check (ReadIndex). A check is valid only for reads that arrived before it began,
/// so reads that arrive during a check wait for the next one. Thread-safe.
/// </summary>
/// <param name="confirm">
/// Runs one check: confirms the leadership, then waits until this node has applied everything that was committed before the check began.
/// </param>
internal sealed class ReadBarrier(Func<Task<BarrierOutcome>> confirm)
{
    private readonly Lock _gate = new();
    private bool _isRunning;
    private Waiters? _next;

    public async ValueTask<BarrierOutcome> WaitAsync(CancellationToken cancellationToken)
    {
        Task<BarrierOutcome> mine;
        bool start;
        lock (_gate)
        {
            mine = (_next ??= new Waiters()).Join();
            start = !_isRunning;
            _isRunning = true;
        }

        if (start)
            _ = RunAsync();
        try
        {
            return await mine.WaitAsync(cancellationToken).ConfigureAwait(false);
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
            Waiters waiting;
            lock (_gate)
            {
                if (_next is null)
                {
                    _isRunning = false;
                    return;
                }

                waiting = _next;
                _next = null;
            }

            RaftMetrics.ReadBarriers.Add(1);
            BarrierOutcome outcome;
            try
            {
                outcome = await confirm().ConfigureAwait(false);
            }
            catch (Exception e)
            {
                outcome = new BarrierOutcome(GroupFailure.NoLeader, $"Leadership could not be confirmed: {e.Message}");
            }

            waiting.Complete(outcome);
        }
    }

    /// <summary>
    /// The reads that share one leadership check. They resume in batches, because one thread-pool work item per read would cost more than
    /// the read.
    /// </summary>
    private sealed class Waiters
    {
        private const int OnOneThread = 8;

        private readonly List<TaskCompletionSource<BarrierOutcome>> _parts = [];
        private int _count;

        /// <summary>Adds a read to this leadership check. The caller must hold the barrier's lock.</summary>
        public Task<BarrierOutcome> Join()
        {
            if (_count++ % OnOneThread == 0)
                _parts.Add(new TaskCompletionSource<BarrierOutcome>());
            return _parts[^1].Task;
        }

        /// <summary>Resumes the waiting reads on the thread pool, so that the calling thread can start the next leadership check.</summary>
        public void Complete(BarrierOutcome outcome)
        {
            foreach (TaskCompletionSource<BarrierOutcome> part in _parts)
                ThreadPool.UnsafeQueueUserWorkItem(static work => work.part.SetResult(work.outcome), (part, outcome), preferLocal: false);
        }
    }
}
