using System.Threading.Tasks.Sources;
using Regatta.Core;

namespace Regatta.Tables.Proposals;

internal enum ProposalStage : byte
{
    /// <summary>Queued: it can still be withdrawn.</summary>
    Waiting,

    /// <summary>The command is being copied into a log entry, so the caller's buffers are still being read.</summary>
    Encoding,

    /// <summary>In a log entry: it can no longer be withdrawn.</summary>
    InEntry,

    Done,
}

/// <summary>
/// One proposed command and its waiting caller. Pooled: returned to the pool when the caller has read the result and nothing else refers to
/// the object. <see cref="Stage"/> and <see cref="IsCancelRequested"/> are guarded by the batcher's lock.
/// </summary>
internal sealed class Proposal : IValueTaskSource<ProposalOutcome>
{
    private const int MaxPoolSize = 256;

    [ThreadStatic]
    private static Stack<Proposal>? _pool;

    private ManualResetValueTaskSourceCore<ProposalOutcome> _completion = new() { RunContinuationsAsynchronously = true };
    private CancellationTokenRegistration _cancellation;
    private ProposalBatcher _batcher = null!;

    private Proposal()
    {
    }

    public TableCommand Command { get; private set; } = null!;

    public long EncodedBytes { get; private set; }

    public ProposalStage Stage { get; set; }

    /// <summary>A timestamp.</summary>
    public long QueuedAt { get; set; }

    /// <summary>The proposal's place in the <see cref="ProposalQueue"/>.</summary>
    public LinkedListNode<Proposal> QueueNode => field ??= new(this);

    /// <summary>Set while a client's write is in the <see cref="ProposalQueue"/>.</summary>
    public ProposalQueue.Flow? Flow { get; set; }

    /// <summary>
    /// Whether the caller cancelled while its command was being encoded. The cancellation takes effect right after encoding.
    /// </summary>
    public bool IsCancelRequested { get; set; }

    /// <summary>Set while the entry is being applied, and returned to the caller only once the write has succeeded.</summary>
    public CommandResult? Result { get; set; }

    public ValueTask<ProposalOutcome> Outcome => new(this, _completion.Version);

    public static Proposal Rent(ProposalBatcher batcher, TableCommand command, long bytes)
    {
        Proposal proposal = _pool is { Count: > 0 } pool ? pool.Pop() : new Proposal();
        proposal._batcher = batcher;
        proposal.Command = command;
        proposal.EncodedBytes = bytes;
        return proposal;
    }

    /// <summary>May cancel synchronously: call without locks held.</summary>
    public void RegisterCancellation(CancellationToken cancellationToken)
    {
        if (!cancellationToken.CanBeCanceled)
            return;
        _cancellation = cancellationToken.UnsafeRegister(
            static state =>
            {
                var proposal = (Proposal)state!;
                proposal._batcher.Cancel(proposal);
            },
            this);
    }

    /// <summary>Delivers the outcome to the caller, which resumes on another thread. Call this once, with no locks held.</summary>
    public void Complete(in ProposalOutcome outcome) => _completion.SetResult(outcome);

    /// <summary>
    /// Fails a command that could not be encoded, because of a bug or lack of memory. Call this once, with no locks held.
    /// </summary>
    public void Fail(Exception cause) => _completion.SetException(cause);

    ProposalOutcome IValueTaskSource<ProposalOutcome>.GetResult(short token)
    {
        ProposalOutcome outcome = _completion.GetResult(token);
        // Unregister fails if the cancellation callback has started. The callback may still use this object, so it must not be pooled.
        bool isUnregistered = _cancellation == default || _cancellation.Unregister();
        // Only successful proposals can be reused: a failed one may still be referenced by an entry.
        if (isUnregistered && outcome.Result is not null)
            ReturnToPool();
        return outcome;
    }

    ValueTaskSourceStatus IValueTaskSource<ProposalOutcome>.GetStatus(short token) => _completion.GetStatus(token);

    void IValueTaskSource<ProposalOutcome>.OnCompleted(
        Action<object?> continuation, object? state, short token, ValueTaskSourceOnCompletedFlags flags) =>
        _completion.OnCompleted(continuation, state, token, flags);

    private void ReturnToPool()
    {
        Stack<Proposal> pool = _pool ??= new Stack<Proposal>();
        if (pool.Count >= MaxPoolSize)
            return;
        _completion.Reset();
        _cancellation = default;
        _batcher = null!;
        Command = null!;
        Result = null;
        IsCancelRequested = false;
        Stage = ProposalStage.Waiting;
        pool.Push(this);
    }
}
