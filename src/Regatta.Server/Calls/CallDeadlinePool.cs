using System.Collections.Concurrent;
using Regatta.Tables;

namespace Regatta.Server.Calls;

/// <summary>Avoids allocating a timer and a token source for each call. Thread-safe.</summary>
internal sealed class CallDeadlinePool(TimeSpan defaultDeadline, TimeProvider time)
{
    // Maximum pool size, chosen above the usual number of concurrent calls. Extra deadlines are left to the garbage collector.
    private const int MaxPoolSize = 1024;

    private static readonly TimeSpan LongCallThreshold = TimeSpan.FromDays(6);

    private readonly ConcurrentQueue<CallDeadline> _free = new();
    private int _freeCount;

    /// <summary>Returns why a call would wait for a Raft group until its deadline and then fail, or null if waiting can help.</summary>
    public Func<ITableGroup, ServerError?> GetStallError { get; init; } = static _ => null;

    internal TimeProvider Time => time;

    public CallDeadline Start(Call call) => Start(call, call.DefaultDeadline ?? defaultDeadline);

    /// <summary>
    /// Whether the deadline is so far away that the caller allows any time for the work. See
    /// docs/design/interfaces.md#commands-on-large-tables.
    /// </summary>
    public bool IsLongCall(Call call) =>
        call.Deadline != DateTime.MaxValue && call.Deadline - time.GetUtcNow().UtcDateTime > LongCallThreshold;

    /// <summary>Starts the deadline for waiting, as for a leader or a revision. A long call waits only for the node's default.</summary>
    public CallDeadline StartWait(Call call) => IsLongCall(call) ? StartDefault(call) : Start(call);

    /// <summary>Starts the node's default deadline, for one step of a call that can last much longer.</summary>
    public CallDeadline StartDefault(Call call) => Start(call, DateTime.MaxValue, defaultDeadline);

    /// <param name="defaultTimeout">The timeout to use if the client set no deadline.</param>
    public CallDeadline Start(Call call, TimeSpan defaultTimeout) =>
        Start(call, call.IsCleaningUp ? DateTime.MaxValue : call.Deadline, defaultTimeout);

    public CallDeadline StartUnlimited(CancellationToken stopping) => StartShared(DateTime.MaxValue, stopping);

    /// <summary>Starts the deadline of a request that several calls share. It has no timer: only the token cancels it.</summary>
    /// <param name="expiresAt">The deadline in UTC that the request's receiver is given.</param>
    public CallDeadline StartShared(DateTime expiresAt, CancellationToken cancellationToken)
    {
        CallDeadline deadline = new(this);
        deadline.Start(expiresAt, cancellationToken);
        return deadline;
    }

    internal bool TryReturn(CallDeadline deadline)
    {
        bool isPooled = Interlocked.Increment(ref _freeCount) <= MaxPoolSize;
        if (isPooled)
            _free.Enqueue(deadline);
        else
            Interlocked.Decrement(ref _freeCount);
        return isPooled;
    }

    private CallDeadline Start(Call call, DateTime expiresAt, TimeSpan defaultTimeout)
    {
        if (_free.TryDequeue(out CallDeadline? deadline))
            Interlocked.Decrement(ref _freeCount);
        else
            deadline = new CallDeadline(this);
        deadline.Start(call, expiresAt, time.GetUtcNow().UtcDateTime, defaultTimeout);
        return deadline;
    }
}
