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
/// Before a table is removed from the catalogue, a <see cref="RetireCommand"/> in the table's own log marks it as retiring. Each operation
/// checks this mark when it completes. If the mark is absent, the table still existed when the operation began. Otherwise the operation
/// consults the catalogue, after a read barrier. See decision 0061.
/// </remarks>
internal sealed class ListedGroup(ITableGroup group, TableCatalogue catalogue) : ITableGroup
{
    private static readonly BarrierOutcome Dropped = new(GroupFailure.Stopped, "the table was deleted or replaced while the call ran");

    public long GroupId => group.GroupId;

    public ITableReader Reader => group.Reader;

    public long Term => group.Term;

    public long LeaderNodeId => group.LeaderNodeId;

    public string? Fault => group.Fault;

    public string? Withheld => group.Withheld;

    public GroupStatus Status => group.Status;

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        ProposalOutcome outcome = await group.ProposeAsync(command, cancellationToken);
        // If the write was applied but the table might have been deleted meanwhile, report the outcome as unknown rather than failed.
        // Readers may have seen the write before the deletion.
        return outcome.Result is not null && Reader.IsRetiring && await ConfirmAsync(cancellationToken) is { Succeeded: false } failed
            ? new ProposalOutcome(Result: null, GroupFailure.Unknown, failed.Reason)
            : outcome;
    }

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    public async ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await group.ReadBarrierAsync(cancellationToken);
        return outcome.Succeeded && Reader.IsRetiring ? await ConfirmAsync(cancellationToken) : outcome;
    }

    public async ValueTask<long?> LastQuorumContactAsync(CancellationToken cancellationToken) =>
        await group.LastQuorumContactAsync(cancellationToken) is { } contact
            && (!Reader.IsRetiring || (await ConfirmAsync(cancellationToken)).Succeeded)
            ? contact
            : null;

    public ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) =>
        group.WaitForRevisionAsync(revision, cancellationToken);

    public Task WaitForCompactionAsync(long revision, CancellationToken cancellationToken) =>
        group.WaitForCompactionAsync(revision, cancellationToken);

    public ValueTask<ExactView?> OpenViewAsync(long revision, CancellationToken cancellationToken) =>
        group.OpenViewAsync(revision, cancellationToken);

    public ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken) =>
        group.MoveLeaderAsync(nodeId, cancellationToken);

    /// <summary>Flushes the catalogue too, because a node quarantines a table that its catalogue does not list.</summary>
    public async Task FlushIfAloneAsync(CancellationToken cancellationToken)
    {
        await catalogue.Group.FlushIfAloneAsync(cancellationToken);
        await group.FlushIfAloneAsync(cancellationToken);
    }

    public ValueTask DisposeAsync() => group.DisposeAsync();

    private async ValueTask<BarrierOutcome> ConfirmAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome outcome = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        try
        {
            return outcome.Succeeded && catalogue.FindTombstone(GroupId) is not null ? Dropped : outcome;
        }
        catch (TableClosedException)
        {
            // Do not rethrow. A writer would take this exception to mean that nothing was written, but its write has already been applied.
            return new BarrierOutcome(GroupFailure.Stopped, "this node is stopping");
        }
    }
}
