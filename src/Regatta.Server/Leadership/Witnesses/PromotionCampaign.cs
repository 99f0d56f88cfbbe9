using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>While its poll runs and has a quorum, the witnesses let no other site write.</summary>
/// <param name="GrantedAt">The timestamp of the first quorum.</param>
internal sealed record LeaseReservation(WitnessVotePoller Poll, long GrantedAt)
{
    /// <summary>Includes the next number, which the leader site might have used for a handover that no witness has heard of.</summary>
    public long MaxUsedEpoch => Math.Max(Poll.PromisedEpoch.Number, CommandProtoMapper.FromProto(Poll.Request.Set.Epoch).Number) + 1;
}

/// <summary>Obtains the witnesses' votes for a recovery. Failures are <see cref="ServerException"/>s. Thread-safe.</summary>
internal sealed partial class PromotionCampaign(WitnessLease lease, WitnessPollFactory polls, ILogger<PromotionCampaign> logger)
{
    private const string NotPromotedMessage = "this site was not promoted";

    // How long to wait for the witnesses' votes. The witnesses lease the right to write to one site at a time. In the worst case, two such
    // leases must expire in turn: one reserved by a site whose promotion failed, and one that the leader site acquired in the meantime.
    public static readonly TimeSpan VoteTimeout = 3 * VoterState.LeaseDuration;

    public IEnumerable<string> WitnessNames => lease.Witnesses?.AllNames() ?? [];

    public bool HasWitnesses => lease.Witnesses is not null || lease.HasMissedWitnessConfig;

    public static ServerError WitnessesChangedError { get; } =
        new(ErrorKind.Aborted, $"the witnesses have changed during the promotion; {NotPromotedMessage}. Repeat the command");

    /// <summary>Returns the catalogue write that makes these the witnesses of a new epoch.</summary>
    public static PutCommand CreateWitnessesPut(WitnessSet set, SiteEpoch epoch) =>
        new(CatalogueKeys.WitnessesKey, WitnessLease.Encode(new(set) { Epoch = CommandProtoMapper.ToProto(epoch) }), WantPrevious: false);

    /// <summary>
    /// Checks that a majority of the witnesses is reachable, without changing their state. Succeeds if no witnesses are configured.
    /// </summary>
    /// <returns>The newest witness set, or null if there are no witnesses.</returns>
    /// <exception cref="ServerException">Too few witnesses answered.</exception>
    public async Task<WitnessSet?> CheckQuorumAsync(CancellationToken cancellationToken)
    {
        if (lease.Witnesses is null)
            return null;
        return (await QueryWitnessesAsync(cancellationToken)).Set;
    }

    /// <summary>Returns the newest witness set, and the highest epoch that a majority of it has promised. Changes nothing.</summary>
    public async Task<(WitnessSet Set, SiteEpoch Promised)> QueryWitnessesAsync(CancellationToken cancellationToken)
    {
        if (lease.HasMissedWitnessConfig)
            throw ServerError.FailedPrecondition($"{NotPromotedMessage}, because {WitnessLease.MissedWitnessSetupMessage}").ToException();
        WitnessSet set = lease.Witnesses ?? throw WitnessesChangedError.ToException();
        while (true)
        {
            await using WitnessVotePoller poll = polls.Start(Kind.Query, set);
            await poll.WaitUntilAsync(
                () => poll.QuorumTimestamps is not null || poll.NewerWitnessSet is not null || poll.HasEveryNodeRepliedOrFailed,
                RoundTripTracker.MaxTimeout, cancellationToken);
            if (poll.NewerWitnessSet is not { } newer)
            {
                if (poll.QuorumTimestamps is null)
                    throw NoQuorumError(poll).ToException();
                return (set, poll.PromisedEpoch);
            }

            set = newer;
        }
    }

    /// <summary>The caller must dispose the reservation's poll.</summary>
    public async Task<LeaseReservation> ReserveAsync(WitnessSet set, CancellationToken cancellationToken)
    {
        WitnessVotePoller poll = polls.Start(Kind.Reserve, set);
        try
        {
            LeaseReservation reservation = new(poll, await WaitForQuorumAsync(poll, cancellationToken));
            LogReserved();
            return reservation;
        }
        catch
        {
            await poll.DisposeAsync();
            throw;
        }
    }

    /// <summary>On success, no other site has held the lease since the reservation, and none can get it for an earlier epoch.</summary>
    public async Task RequestVotesAsync(LeaseReservation reservation, SiteEpoch epoch, CancellationToken cancellationToken)
    {
        ThrowIfInterrupted(reservation);
        await using WitnessVotePoller promise = polls.Start(Kind.Promise, reservation.Poll.Request.Set, epoch);
        await WaitForQuorumAsync(promise, cancellationToken);
        ThrowIfInterrupted(reservation);
    }

    private static void ThrowIfInterrupted(LeaseReservation reservation)
    {
        if (reservation.Poll.QuorumTimestamps?.Since != reservation.GrantedAt)
            throw new ServerException(ErrorKind.Aborted, $"contact with the witnesses was lost; {NotPromotedMessage}. Repeat the command");
    }

    /// <summary>Waits until a majority of the witnesses has voted yes in the given poll.</summary>
    /// <returns>The timestamp since which this site has had a majority without interruption.</returns>
    private static async Task<long> WaitForQuorumAsync(WitnessVotePoller poll, CancellationToken cancellationToken)
    {
        await poll.WaitUntilAsync(
            () => poll.QuorumTimestamps is not null || poll.NewerWitnessSet is not null, VoteTimeout, cancellationToken);
        return poll.QuorumTimestamps?.Since ?? throw new ServerException(
            ErrorKind.Aborted,
            $"{NotPromotedMessage}, because it did not get votes from a majority of the witnesses ({string.Join("; ", poll.Problems())}). "
            + "Repeat the command, unless `regatta status` shows that another site was promoted");
    }

    private static ServerError NoQuorumError(WitnessVotePoller poll)
    {
        string problem = $"cannot reach a majority of the witnesses ({string.Join("; ", poll.Problems())}); {NotPromotedMessage}";
        if (poll.HasLostMajority)
            return ServerError.FailedPrecondition($"{problem}. The cause is that {WitnessVotePoller.LostMajorityMessage}");
        const string Command = "regatta site promote --force --without-witnesses";
        return ServerError.FailedPrecondition(
            $"{problem}. Restore the connection to the witnesses, or promote a site that reaches them. If they are lost for good, "
                + $"and you accept that two sites might take writes at the same time, run `{Command}`")
            .With(ErrorDetails.CommandKey, Command);
    }

    [LoggerMessage(LogLevel.Warning, "Site lease reserved for a forced promotion: no other site accepts writes")]
    private partial void LogReserved();
}
