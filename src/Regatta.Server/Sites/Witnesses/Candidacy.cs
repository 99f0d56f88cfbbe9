using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>Obtains the witnesses' votes for a forced promotion. Thread-safe.</summary>
/// <remarks>
/// A leader site needs a lease from the witnesses to accept writes. This site first reserves that lease, which stops the old leader site
/// from writing. Then it fetches the latest writes. Finally it asks the witnesses to promise that they will reject epochs older than its
/// new one. Only that promise is durable, so the old leader site resumes if this site fails before the last step.
/// </remarks>
internal sealed partial class Candidacy(
    SiteLease lease, LeaseRenewal renewal, SiteLeadership leadership, Polls polls, ILogger<Candidacy> logger)
{
    private const string NotPromoted = "this site was not promoted";

    // How long to wait for the witnesses' votes. The witnesses lease the right to write to one site at a time. In the worst case, two such
    // leases must expire in turn: one reserved by a site whose promotion failed, and one that the leader site acquired in the meantime.
    public static readonly TimeSpan Patience = 3 * VoterState.Hold;

    /// <summary>The names of the witness sites in this node's catalogue, if any.</summary>
    public IEnumerable<string> Witnesses => lease.Witnesses?.AllNames() ?? [];

    /// <inheritdoc cref="LeaseRenewal.IsOutranked"/>
    public bool IsOutranked => renewal.IsOutranked;

    /// <summary>
    /// Used instead of <see cref="WinAsync"/> when a promotion bypasses the witnesses. Returns the epoch, and a catalogue write that
    /// removes all witnesses.
    /// </summary>
    public static (SiteEpoch, PutCommand[]) Dismiss(SiteEpoch epoch) => Beginning(epoch, new WitnessSet());

    /// <summary>
    /// Checks that a majority of the witnesses is reachable, without changing their state. Succeeds if no witnesses are configured.
    /// </summary>
    /// <exception cref="ServerException">Too few witnesses answered.</exception>
    public Task CanvassAsync(CancellationToken cancellationToken) => QueryAsync(cancellationToken);

    /// <summary>
    /// Obtains the witnesses' votes for a new epoch. Success guarantees that no other site has had their permission to write since this
    /// site began to catch up, and that no site can get that permission for an earlier epoch.
    /// </summary>
    /// <param name="isOrdered">
    /// Whether an operator requested the promotion. If false, the call fails if a witness has already voted for another site in an epoch
    /// newer than any that this site knows.
    /// </param>
    /// <param name="catchUp">Fetches the leader site's last writes. Not called if there are no witnesses.</param>
    /// <param name="epochAbove">Chooses the epoch, given a number that it must exceed.</param>
    /// <returns>The new epoch, and the catalogue writes to commit together with it.</returns>
    /// <exception cref="ServerException">This site did not get a majority of the votes.</exception>
    public async Task<(SiteEpoch, PutCommand[])> WinAsync(
        bool isOrdered, Func<Task> catchUp, Func<long, SiteEpoch> epochAbove, CancellationToken cancellationToken)
    {
        if (lease.HasMissedWitnesses)
            throw ServerError.Precondition($"{NotPromoted}, because {SiteLease.Missed}").ToException();
        if (await QueryAsync(cancellationToken) is not ({ } set, var promised))
            return (epochAbove(0), []);
        if (!isOrdered && promised > leadership.Latest && promised.Site != leadership.Site)
        {
            throw ServerError.Precondition(
                $"{NotPromoted}, because a witness has already voted to promote another site (id {promised.Site:N}); if that site is lost, "
                + "run `regatta site promote --force`")
                .ToException();
        }

        await using Poll reservation = polls.Start(Kind.Reserve, set);
        long since = await AwaitQuorumAsync(reservation, cancellationToken);
        LogReserved();
        await catchUp();
        // Skip the next epoch number. The old leader site might already have used it for a planned promotion that no witness has heard of.
        SiteEpoch epoch = epochAbove(Math.Max(reservation.Promised.Number, CommandMessages.Read(set.Epoch).Number) + 1);
        ThrowIfInterrupted();
        await using Poll promise = polls.Start(Kind.Promise, set, epoch);
        await AwaitQuorumAsync(promise, cancellationToken);
        ThrowIfInterrupted();
        return Beginning(epoch, set);

        void ThrowIfInterrupted()
        {
            if (reservation.Quorum?.Since != since)
                throw new ServerException(ErrorKind.Aborted, $"contact with the witnesses was lost; {NotPromoted}. Repeat the command");
        }
    }

    private static (SiteEpoch, PutCommand[]) Beginning(SiteEpoch epoch, WitnessSet set) =>
        (epoch, [new(CatalogueKeys.Witnesses, SiteLease.Encode(new(set) { Epoch = CommandMessages.Of(epoch) }), WantPrevious: false)]);

    /// <summary>Waits until a majority of the witnesses has voted yes in the given poll.</summary>
    /// <returns>The timestamp since which this site has had a majority without interruption.</returns>
    private static async Task<long> AwaitQuorumAsync(Poll poll, CancellationToken cancellationToken)
    {
        await poll.UntilAsync(() => poll.Quorum is not null || poll.NewerSet is not null, Patience, cancellationToken);
        return poll.Quorum?.Since ?? throw new ServerException(
            ErrorKind.Aborted,
            $"{NotPromoted}, because it did not get votes from a majority of the witnesses ({string.Join("; ", poll.Problems())}). "
            + "Repeat the command, unless `regatta status` shows that another site was promoted");
    }

    private async Task<(WitnessSet? Set, SiteEpoch Promised)> QueryAsync(CancellationToken cancellationToken)
    {
        for (WitnessSet? set = lease.Witnesses; set is not null;)
        {
            await using Poll poll = polls.Start(Kind.Query, set);
            await poll.UntilAsync(
                () => poll.Quorum is not null || poll.NewerSet is not null || poll.IsComplete, RoundTrips.Longest, cancellationToken);
            if (poll.NewerSet is { } newer)
                set = newer;
            else
                return poll.Quorum is not null ? (set, poll.Promised) : throw NoMajority(poll).ToException();
        }

        return default;
    }

    private static ServerError NoMajority(Poll poll) => ServerError.Precondition(
        $"cannot reach a majority of the witnesses ({string.Join("; ", poll.Problems())}); {NotPromoted}. "
        + "Restore the connection to the witnesses, or promote a site that reaches them. If they are lost for good, "
        + "run `regatta site promote --force --without-witnesses`; two sites might then accept writes at the same time");

    [LoggerMessage(LogLevel.Warning, "Site lease reserved for a forced promotion: no other site accepts writes")]
    private partial void LogReserved();
}
