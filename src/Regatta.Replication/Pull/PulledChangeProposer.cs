using System.Collections.Immutable;
using System.Diagnostics;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Core.Codecs;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>
/// Buffers changes pulled from the leader site and proposes them to the table's Raft group, one batch at a time. Changes that arrive
/// meanwhile form the next batch. Stops after the first failed batch. Used by one <c>TablePuller</c>.
/// </summary>
/// <remarks>
/// Pipelining would be unsafe, because a batch checks the table's revision but not its content. Suppose that the leader site was restored
/// from a backup and written to again. Another node's puller could then apply different changes with the same revisions as our first batch.
/// That batch would fail, but our second would be applied on top of the wrong changes.
/// </remarks>
/// <param name="maxBytes">Roughly how many bytes of commands to buffer. A larger batch is accepted only if the buffer is empty.</param>
/// <param name="cancelOnFailure">Cancelled when a batch fails.</param>
/// <param name="stopping">Cancelled when the puller stops.</param>
internal sealed class PulledChangeProposer(
    ITableGroup group, long maxBytes, CancellationTokenSource cancelOnFailure, CancellationToken stopping)
{
    private const int LargeBatchBytes = 64 << 10;
    private const int MaxDeletedKeysPerEntry = 10_000;

    // A key that a command names is also held in the message, the command and the Raft entry, so it counts more than one in a range.
    private const int NamedKeyWeight = 4;
    private const int NamedKeyBytesPerWeightUnit = 32;

    private readonly Lock _gate = new();
    private readonly List<ReplicatedBatch> _unproposedBatches = [];
    private long _bufferedBytes;
    private long _holdUntilRevision;
    private TaskCompletionSource? _spaceAvailable;
    private bool _isProposing;
    private Task _proposeTask = Task.CompletedTask;
    private volatile string? _failureReason;

    public string? FailureReason => _failureReason;

    /// <inheritdoc cref="PullOptions.MaxKeysPerRevision"/>
    public long MaxKeysPerRevision { get; init; } = long.MaxValue;

    /// <summary>
    /// The revision at which proposing has stopped, because the next one exceeds <see cref="MaxKeysPerRevision"/>. Read it after
    /// <see cref="DrainAsync"/>.
    /// </summary>
    public long? RevisionBeforeOversized { get; private set; }

    // Whether proposing must wait, because the buffered changes have not reached the revision passed to HoldUntilRevision. Checking two
    // command types is enough: HoldUntilRevision is used only for ring tables, which receive no other commands.
    private bool IsHeldUntilRevision => _unproposedBatches is [.., { Commands: [.., var last] }]
        && ((last as ReleaseCommand)?.NewRevision ?? (last as BreakCommand)?.TargetRevision) < _holdUntilRevision;

    /// <summary>
    /// Delays proposing until all changes up to the given revision are buffered. The caller uses this to apply an aborted release in the
    /// same batch as the change that reverts it, so that readers skip the release.
    /// </summary>
    /// <returns>The number of bytes that are currently held back.</returns>
    public long HoldUntilRevision(long revision)
    {
        lock (_gate)
        {
            _holdUntilRevision = Math.Max(_holdUntilRevision, revision);
            return IsHeldUntilRevision ? _bufferedBytes : 0;
        }
    }

    /// <summary>
    /// Adds a batch to the buffer, first waiting for room if the buffer is full. The size limit does not apply while
    /// <c>HoldUntilRevision</c> holds changes back.
    /// </summary>
    /// <exception cref="OperationCanceledException">The call was cancelled, or a batch has failed.</exception>
    public async Task AddAsync(ReplicatedBatch batch, CancellationToken cancellationToken)
    {
        long bytes = EntryWriter.Measure(batch);
        // No cancellation token is needed here: stopping the puller cancels the running proposal, which ends this wait. Do not use a
        // semaphore, because it resumes on the thread pool, and simulation tests must stay on one thread.
        while (WaitIfFull(bytes) is { } spaceAvailable)
            await spaceAvailable.ConfigureAwait(false);
        cancellationToken.ThrowIfCancellationRequested();
        if (AddAndClaimProposing(batch, bytes))
            _proposeTask = ProposeAsync();
        // Wait for an oversized batch to finish, so that the caller does not load another batch into memory in the meantime.
        if (bytes > Math.Max(maxBytes, LargeBatchBytes))
            await _proposeTask.ConfigureAwait(false);
    }

    /// <summary>
    /// Waits until all buffered batches have been applied, or one has failed. Does not wait for batches that <c>HoldUntilRevision</c> holds
    /// back.
    /// </summary>
    public Task DrainAsync() => _proposeTask;

    /// <returns>Null if the batch fits. Otherwise a task that completes when the caller should check again.</returns>
    private Task? WaitIfFull(long bytes)
    {
        lock (_gate)
        {
            if (_failureReason is not null || _unproposedBatches.Count == 0 || IsHeldUntilRevision || _bufferedBytes + bytes <= maxBytes)
                return null;
            _spaceAvailable ??= new TaskCompletionSource();
            return _spaceAvailable.Task;
        }
    }

    /// <returns>True if <c>ProposeAsync</c> is not running, so the caller must start it.</returns>
    private bool AddAndClaimProposing(ReplicatedBatch batch, long bytes)
    {
        lock (_gate)
        {
            _unproposedBatches.Add(batch);
            _bufferedBytes += bytes;
            bool mustStart = !_isProposing;
            _isProposing = true;
            return mustStart;
        }
    }

    private async Task ProposeAsync()
    {
        for (ReplicatedBatch? rest = null; (rest ?? TakeBuffered()) is { } batch;)
        {
            IReadOnlyList<Activity> spans =
                TracedWrites.StartSpans("replicate", batch.Incarnation, batch.BaseRevision, batch.Commands.Length);
            try
            {
                rest = null;
                int count = CountForOneEntry(batch.Commands);
                if (count == 0)
                {
                    RevisionBeforeOversized = batch.BaseRevision;
                    Fail($"the changes after revision {batch.BaseRevision} need more memory than this node has");
                    continue;
                }

                bool isWhole = count == batch.Commands.Length;
                ValueTask<ProposalOutcome> proposal =
                    group.ProposeAsync(isWhole ? batch : batch with { Commands = batch.Commands[..count] }, stopping);
                SignalSpace();
                ProposalOutcome outcome = await proposal.ConfigureAwait(false);
                if (outcome.Result is not ReplicatedResult { IsApplied: true })
                    Fail(outcome.Reason ?? $"The table is at revision {outcome.Result?.Revision}, not at {batch.BaseRevision}.");
                else if (!isWhole)
                    rest = batch with { BaseRevision = outcome.Result.Revision, Commands = batch.Commands[count..] };
            }
            catch (Exception e)
            {
                Fail(e.Message);
            }
            finally
            {
                foreach (Activity span in spans)
                    span.Dispose();
            }
        }
    }

    /// <summary>
    /// Removes all buffered changes and returns them as one batch. Returns null if there are none, if they have not yet reached the
    /// revision passed to <c>HoldUntilRevision</c>, or if an earlier batch has failed.
    /// </summary>
    private ReplicatedBatch? TakeBuffered()
    {
        lock (_gate)
        {
            if (_failureReason is not null || _unproposedBatches.Count == 0 || IsHeldUntilRevision)
            {
                _isProposing = false;
                return null;
            }

            ReplicatedBatch first = _unproposedBatches[0];
            ReplicatedBatch merged =
                _unproposedBatches.Count == 1
                    ? first
                    : first with { Commands = [.. _unproposedBatches.SelectMany(static batch => batch.Commands)] };
            _unproposedBatches.Clear();
            _bufferedBytes = 0;
            return merged;
        }
    }

    /// <summary>
    /// Returns how many commands to propose together. A range delete is small to send, but applying it takes memory for each of its keys,
    /// and an entry is applied as a whole. Returns 0 if the first command exceeds <see cref="MaxKeysPerRevision"/>.
    /// </summary>
    private int CountForOneEntry(ImmutableArray<TableCommand> commands)
    {
        long remainingKeys = MaxDeletedKeysPerEntry;
        for (int index = 0; index < commands.Length; index++)
        {
            long keys = CountAffectedKeys(commands[index]);
            // The commands before it can change the count, so they are applied first.
            if (keys + CountNamedDeletes(commands[index]) > MaxKeysPerRevision)
                return index;
            if ((remainingKeys -= keys) < 0)
                return index + 1;
        }
        return commands.Length;
    }

    /// <summary>The end of a lease names each of its keys, and no limit of a request bounds their number.</summary>
    private static long CountNamedDeletes(TableCommand command)
    {
        long count = 0;
        foreach (TxnOp operation in (command as TxnCommand)?.Success ?? [])
        {
            if (operation is TxnOp.DeleteRange { Keys: { IsSingle: true } key })
                count += NamedKeyWeight + (key.Start.Length / NamedKeyBytesPerWeightUnit);
        }

        return count;
    }

    /// <summary>Counts what a command changes without naming it. The count ends once it exceeds <see cref="MaxKeysPerRevision"/>.</summary>
    private long CountAffectedKeys(TableCommand command)
    {
        if (command is BreakCommand)
            return group.Reader.LeaseCount;
        IReadOnlyList<KeyRange> ranges = RangeCostEstimator.GetDeletedRanges(command);
        if (ranges.Count == 0)
            return 0;
        using ITableView view = group.Reader.OpenView();
        using RangeCostEstimator load = new(view, ranges, MaxKeysPerRevision);
        load.Advance(long.MaxValue);
        return load.WeightedKeyCount;
    }

    private void SignalSpace()
    {
        TaskCompletionSource? spaceAvailable;
        lock (_gate)
        {
            spaceAvailable = _spaceAvailable;
            _spaceAvailable = null;
        }

        spaceAvailable?.SetResult();
    }

    private void Fail(string reason)
    {
        _failureReason = reason;
        cancelOnFailure.Cancel();
        SignalSpace();
    }
}
