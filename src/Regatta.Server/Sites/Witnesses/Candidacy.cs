using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>
/// Obtains the witnesses' votes for a forced promotion. This site first reserves the lease, which stops the old leader site's writes, then
/// catches up, and finally asks the witnesses to promise its new epoch. Only the promise is durable, so if this site fails earlier, the old
/// leader site resumes. Thread-safe.
/// </summary>
internal sealed partial class Candidacy(
    SiteLease lease, LeaseRenewal renewal, SiteLeadership leadership, Polls polls, ILogger<Candidacy> logger)
{
    private const string NotPromoted = "this site was not promoted";

    // How long to wait for the witnesses. Covers the expiry of a failed candidate's reservation, and then of a lease that the leader site
    // might have acquired in between.
    public static readonly TimeSpan Patience = 3 * VoterState.Hold;

    /// <summary>The names of the witnesses in this node's catalogue; empty: there are none.</summary>
    public IEnumerable<string> Witnesses => lease.Witnesses?.AllNames() ?? [];

    /// <inheritdoc cref="LeaseRenewal.IsOutranked"/>
    public bool IsOutranked => renewal.IsOutranked;

    /// <summary>
    /// Replaces <see cref="WinAsync"/> for a promotion without witnesses. Returns the epoch, and a catalogue write that removes all
    /// witnesses.
    /// </summary>
    public static (SiteEpoch, PutCommand[]) Dismiss(SiteEpoch epoch) => Beginning(epoch, new WitnessSet());

    /// <summary>Checks that a majority of the witnesses answers, if there are any. Changes nothing.</summary>
    /// <exception cref="ServerException">No majority of the witnesses answers.</exception>
    public Task CanvassAsync(CancellationToken cancellationToken) => QueryAsync(cancellationToken);

    /// <summary>
    /// Wins the witnesses' votes for a new epoch. On return, no other site has held the lease since the catch-up began, and none can get it
    /// for an earlier epoch.
    /// </summary>
    /// <param name="isOrdered">
    /// Whether an operator requested the promotion. If not, this site yields to any other promotion that it has missed.
    /// </param>
    /// <param name="catchUp">Fetches the leader site's last writes. Not called if there are no witnesses.</param>
    /// <param name="epochAbove">Chooses the epoch, given a number that it must exceed.</param>
    /// <returns>The epoch, and what to write to the catalogue in the same step.</returns>
    /// <exception cref="ServerException">No majority agrees.</exception>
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
                "a witness has already voted to promote another site; if that site is lost, run `regatta site promote --force`")
                .ToException();
        }

        await using Poll reservation = polls.Start(Kind.Reserve, set);
        long since = await AwaitQuorumAsync(reservation, cancellationToken);
        LogReserved();
        await catchUp();
        // Skip one epoch number, because the leader site might have used it for a handover that no witness has heard of.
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

    /// <returns>The timestamp since which a quorum has granted the request without interruption.</returns>
    private static async Task<long> AwaitQuorumAsync(Poll poll, CancellationToken cancellationToken)
    {
        await poll.UntilAsync(() => poll.Quorum is not null || poll.NewerSet is not null, Patience, cancellationToken);
        return poll.Quorum?.Since ?? throw new ServerException(
            ErrorKind.Aborted,
            $"no majority of the witnesses agrees ({string.Join("; ", poll.Problems())}); {NotPromoted}. "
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
        $"no majority of the witnesses answers ({string.Join("; ", poll.Problems())}); {NotPromoted}. Reconnect them, or promote a site "
            + "that reaches them. If they are lost for good, run `regatta site promote --force --without-witnesses`: "
            + "two sites can then accept writes at the same time");

    [LoggerMessage(LogLevel.Warning, "Site lease reserved for a forced promotion: no other site accepts writes")]
    private partial void LogReserved();
}
