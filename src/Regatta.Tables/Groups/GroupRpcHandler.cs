using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Histories;
using Regatta.Transport;

namespace Regatta.Tables.Groups;

/// <summary>Thread-safe.</summary>
/// <param name="confirmLeadership">
/// Confirms that this node is still the leader (ReadIndex); never forwards the request to another node.
/// </param>
internal sealed class GroupRpcHandler(
    IConsensus consensus,
    EntryLog log,
    AppliedProgress progress,
    LeaderTransfer transfer,
    HistoryVerifier verifier,
    Func<TableCommand, CancellationToken, ValueTask<ProposalOutcome>> propose,
    Func<CancellationToken, ValueTask<BarrierOutcome>> confirmLeadership)
{
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    /// <exception cref="NotSupportedException">The RPC method is not one that Raft groups handle.</exception>
    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long from, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        switch (method)
        {
            case PeerMethod.Propose:
                return await ProposeAsync(request, cancellationToken).ConfigureAwait(false);
            case PeerMethod.ReadIndex:
                return await ReadIndexAsync(cancellationToken).ConfigureAwait(false);
            case PeerMethod.Transfer:
                string? error = await transfer.TransferLeadershipAsync(PeerMessageCodec.DecodeNumber(request), cancellationToken)
                    .ConfigureAwait(false);
                return PeerMessageCodec.EncodeOutcome(error is null ? GroupFailure.None : GroupFailure.NoLeader, error, []);
            case PeerMethod.Compare:
                return HistoryPoint.EncodeVerdict(
                    await verifier.VerifyAsync(HistoryPoint.Decode(request), cancellationToken).ConfigureAwait(false));
            default:
                return await consensus.HandleAsync(from, method, request, cancellationToken).ConfigureAwait(false);
        }
    }

    /// <summary>Replies with the applied index and the term.</summary>
    private async ValueTask<byte[]> ReadIndexAsync(CancellationToken cancellationToken)
    {
        long term = log.Term;
        BarrierOutcome outcome = await confirmLeadership(cancellationToken).ConfigureAwait(false);
        if (outcome.Succeeded && log.Term != term)
            outcome = new BarrierOutcome(GroupFailure.NoLeader, "This node is no longer the leader.");
        return PeerMessageCodec.EncodeOutcome(outcome.Failure, outcome.Reason, PeerMessageCodec.EncodeNumbers(progress.Index, term));
    }

    private async ValueTask<byte[]> ProposeAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        ProposalOutcome outcome = await propose(ForwardedCommandEncoding.Decode(request), cancellationToken).ConfigureAwait(false);
        return PeerMessageCodec.EncodeOutcome(
            outcome.Failure, outcome.Reason, outcome.Result is { } result ? CommandResultEncoding.Encode(result).Span : default);
    }
}
