using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Wraps a table's Raft group so that writes, read barriers and leadership checks fail once the table has been deleted or replaced, even if
/// this node's copy of the catalogue lags. Thread-safe.
/// </summary>
/// <remarks>
/// Before a table is removed from the catalogue, it is marked as retiring (<see cref="RetirementMarks"/>). Each operation checks this mark
/// when it completes. If the mark is absent, the table still existed when the operation began. Otherwise the operation consults the
/// catalogue, after a read barrier. See docs/design/consensus.md#deleting-or-replacing-a-table.
/// </remarks>
internal sealed class DeletionAwareGroup(ITableGroup group, TableCatalogue catalogue) : ITableGroup
{
    private static readonly BarrierOutcome TableDeleted = new(GroupFailure.Stopped, "the table was deleted or replaced while the call ran");

    public long GroupId => group.GroupId;

    public ITableReader Reader => group.Reader;

    public long Term => group.Term;

    public long LeaderNodeId => group.LeaderNodeId;

    public string? Fault => group.Fault;

    public string? UnavailableReason => group.UnavailableReason;

    public GroupStatus Status => group.Status;

    private bool IsRetiring => catalogue.Retirements.IsMarked(group);

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        ProposalOutcome outcome = await group.ProposeAsync(command, cancellationToken);
        // If the write was applied but the table might have been deleted meanwhile, report the outcome as unknown rather than failed.
        // Readers may have seen the write before the deletion.
        if (outcome.Result is not null && IsRetiring && await ConfirmExistsAsync(cancellationToken) is { Succeeded: false } failed)
            return new ProposalOutcome(Result: null, GroupFailure.Unknown, failed.Reason);
        return outcome;
    }

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await group.ReadBarrierAsync(cancellationToken);
        if (outcome.Succeeded && IsRetiring)
            return await ConfirmExistsAsync(cancellationToken);
        return outcome;
    }

    /// <summary>Also catches up with the catalogue, because the table might not have applied its mark or a new epoch yet.</summary>
    public async ValueTask<BarrierOutcome> CheckLeadershipAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await group.CheckLeadershipAsync(cancellationToken);
        if (outcome.Succeeded)
            return await ConfirmExistsAsync(cancellationToken);
        return outcome;
    }

    public async ValueTask<long?> GetLastQuorumContactAsync(CancellationToken cancellationToken)
    {
        if (await group.GetLastQuorumContactAsync(cancellationToken) is { } contact
            && (!IsRetiring || (await ConfirmExistsAsync(cancellationToken)).Succeeded))
            return contact;
        return null;
    }

    public ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) =>
        group.WaitForRevisionAsync(revision, cancellationToken);

    public Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken) =>
        group.WaitForCompactionAsync(revision, cancellationToken);

    public ValueTask<ViewWithChainHash?> OpenViewAsync(long revision, CancellationToken cancellationToken) =>
        group.OpenViewAsync(revision, cancellationToken);

    public ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken) =>
        group.MoveLeaderAsync(nodeId, cancellationToken);

    /// <summary>Flushes the catalogue too, because a node quarantines a table that its catalogue does not list.</summary>
    public async Task FlushIfSingleNodeAsync(CancellationToken cancellationToken)
    {
        await catalogue.Group.FlushIfSingleNodeAsync(cancellationToken);
        await group.FlushIfSingleNodeAsync(cancellationToken);
    }

    public ValueTask DisposeAsync() => group.DisposeAsync();

    private async ValueTask<BarrierOutcome> ConfirmExistsAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        try
        {
            return outcome.Succeeded && catalogue.FindTombstone(GroupId) is not null ? TableDeleted : outcome;
        }
        catch (TableClosedException)
        {
            // Do not rethrow. A writer would take this exception to mean that nothing was written, but its write has already been applied.
            return new BarrierOutcome(GroupFailure.Stopped, "this node is stopping");
        }
    }
}
