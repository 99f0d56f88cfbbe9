using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;

namespace Regatta.Server.Promotions;

/// <summary>Commits epochs and recovery records to the catalogue. Failures are <see cref="ServerException"/>s. Thread-safe.</summary>
internal sealed partial class CatalogueEpochWriter(
    SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, TableMarkerProposer markers, EpochConflictTracker conflicts,
    TimeProvider time, ILogger<CatalogueEpochWriter> logger)
{
    public void ThrowIfMustYield(RecoveryState recovery, SiteEpoch rival)
    {
        if (recovery.MustYield(leadership.Current, rival))
        {
            throw ServerError.FailedPrecondition(
                "this site was not promoted, because it or a witness has seen the promotion of another site; if that site is lost, "
                + "run `regatta site promote --force`").ToException();
        }
    }

    public SiteEpoch ChooseEpoch(RecoveryState recovery, LeaseReservation? reservation)
    {
        SiteState site = leadership.Current;
        // A table's epoch can be ahead of the catalogue's.
        SiteEpoch highest =
            served.Snapshot.Tables.Select(static table => table.Group.Reader.Epoch).Append(reservation?.Poll.PromisedEpoch ?? default)
                .Max();
        ThrowIfMustYield(recovery, highest);
        long[] used = [highest.Number, reservation?.MaxUsedEpoch ?? 0, conflicts.RivalEpoch];
        return recovery.ChooseEpoch(site, used.Max(), time.GetUtcNow());
    }

    public async Task CommitHandoverAsync(Guid successor, CallDeadline deadline)
    {
        SiteEpoch epoch = leadership.Current.NextHandoverEpoch(successor);
        if (!await TryCommitAsync(epoch, CommandFor(epoch), deadline))
            throw OutrankedError();
    }

    /// <param name="getChanges">Further changes for the same entry. The catalogue does not change between this call and the entry.</param>
    public async Task CommitForcedAsync(
        SiteEpoch epoch, long bump, BreakFloors? floors, Func<IEnumerable<TableCommand>> getChanges, CallDeadline deadline)
    {
        ReplicatedBatch batch;
        // The batch applies only at the revision read here, and changes of the former leader site can still arrive.
        do
        {
            long revision = catalogue.Group.Reader.Revision;
            if (epoch <= catalogue.Epoch)
                throw OutrankedError();
            RecoveryRecord record = catalogue.Recovery.AfterPromotion(epoch, leadership.LatestEpoch, bump, floors, time.GetUtcNow());
            batch = new ReplicatedBatch(catalogue.Incarnation, revision, [CommandFor(epoch), record.ToCommand(), .. getChanges()]);
        }
        while (!await TryCommitAsync(epoch, batch, deadline));
    }

    public async Task CommitFloorsAsync(CallDeadline deadline)
    {
        // A table's last break might still be in its Raft log. If a table has no leader, it relies on the clock, as if it were not open.
        ServedTable[] tables = [.. served.Snapshot.Tables];
        await Task.WhenAll(tables.Select(table => table.Group.ReadBarrierAsync(deadline.Token).AsTask()));
        long floor = catalogue.NextBreakRevision(highestRevision: 0);
        BreakFloors floors = new(floor, tables.Where(table => table.Group.Reader.Break.Revision >= floor)
            .ToDictionary(static table => table.Incarnation.Number, static table => table.Group.Reader.Break.Revision + 1));
        RecoveryRecord record = catalogue.Recovery with { Bump = 0, Floors = floors };
        if (await catalogue.Group.ProposeAsync(record.ToCommand(), deadline.Token) is { Result: not PutResult } failed)
            throw ServerError.Unavailable(failed.Reason ?? "another site was promoted").ToException();
        LogOldData();
        // Readers should not see the old revisions either, so try once before the node serves them.
        await markers.ProposeMissingAsync(deadline.Token);
    }

    private static ServerException OutrankedError() =>
        new(ErrorKind.Aborted, "the promotion was aborted, because another promotion took effect first; see `regatta status`");

    private EpochCommand CommandFor(SiteEpoch epoch) =>
        new(epoch, catalogue.Incarnation) { Origin = new CommandOrigin(Author: "", time.GetUtcNow().ToUnixTimeMilliseconds()) };

    private async Task<bool> TryCommitAsync(SiteEpoch epoch, TableCommand command, CallDeadline deadline)
    {
        var result = (await catalogue.Group.ProposeAsync(command, deadline.Token)).ResultOrThrow<ReplicatedResult>(deadline);
        if (result.IsApplied)
            LogBegun(epoch.Number, epoch.Site, result.Revision);
        return result.IsApplied;
    }

    [LoggerMessage(LogLevel.Warning, "Epoch {Epoch} of site {Site:N} begins at revision {Revision} of the catalogue")]
    private partial void LogBegun(long epoch, Guid site, long revision);

    [LoggerMessage(LogLevel.Warning, "Leader site continues from older data: every table gets a history break")]
    private partial void LogOldData();
}
