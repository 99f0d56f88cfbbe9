using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Watches;

/// <summary>Keeps a watch from waiting for, or continuing at, a position that belongs to another history. Thread-safe.</summary>
/// <remarks>See docs/design/failover.md#clients-from-another-history.</remarks>
internal sealed class WatchStartCheck(
    ServedTables tables, TableCatalogue catalogue, IReadSources sources, ClientHistoryCheck histories, CallDeadlinePool deadlines)
{
    /// <summary>If the client is ahead of this node, waits for the node to catch up.</summary>
    /// <returns>The message that refuses the watch as compacted, or null if the watch may open.</returns>
    /// <exception cref="ServerException">The node lags, or the client's history outranks the node's. The client can try again.</exception>
    public async ValueTask<WatchMessage.Ended?> RunAsync(Call call, WatchCommand.Create request)
    {
        bool isFromOtherDeployment = request.ExpectedIncarnation is { } expected && expected.History != catalogue.HistoryId;
        if (request.Start.Revision == 0 || isFromOtherDeployment)
            return null;
        if (!HasEpoch(request))
        {
            using CallDeadline deadline = deadlines.StartDefault(call);
            await histories.WaitForRecoveryAsync(request.Table, () => HasEpoch(request), deadline);
        }

        if (!IsFromReplacedHistory(request) && MustCatchUp(request))
        {
            bool hasCaughtUp = await TryCatchUpAsync(call, request);
            if (!hasCaughtUp)
                return Refuse(
                    request, $"the leader site does not have revision {request.Start.Revision - 1}, so that is from another history");
        }

        // The wait might have brought a later epoch.
        return IsFromReplacedHistory(request) ? Refuse(request, "a forced promotion has replaced the history that it comes from") : null;
    }

    /// <summary>Decides <see cref="WatchStart.CrossesPromotions"/> for a watch that <see cref="RunAsync"/> has admitted.</summary>
    public bool MayCrossPromotions(ServedTable source, WatchCommand.Create request) =>
        !request.StartsBefore(source.Group.Reader.Break.Revision) || catalogue.HasSurvivedPromotion(source, request.Position);

    private async Task<bool> TryCatchUpAsync(Call call, WatchCommand.Create request)
    {
        using CallDeadline deadline = deadlines.StartDefault(call);
        return await histories.TryWaitAsync(request.Table, HasCaughtUp, $"revision {request.Start.Revision - 1}", deadline);

        bool HasCaughtUp() => tables.Find(request.Table) is { IsInitialSyncDone: true } && !MustCatchUp(request);
    }

    private bool HasEpoch(WatchCommand.Create request) => request.Epoch is not { } epoch || epoch <= histories.GetEpoch(request.Table);

    /// <remarks>A watch with a chain hash needs no such check, because the hash identifies its history.</remarks>
    private bool IsFromReplacedHistory(WatchCommand.Create request)
    {
        ServedTable? table = tables.FindReplaced(request.Table) ?? tables.Find(request.Table);
        if (request.Position.Chain is not null || table is not { IsInitialSyncDone: true })
            return false;
        ServedTable source = sources.GetReadSource(table);
        return request.Epoch < source.ForcedEpoch && !catalogue.HasSurvivedPromotion(source, request.Position);
    }

    /// <summary>A watch that resumes has seen its position. Any other may ask for a revision in the near future.</summary>
    private bool MustCatchUp(WatchCommand.Create request) =>
        request.ExpectedIncarnation is null ? IsFarAhead(request) : request.Start.Revision - 1 > FindNewestRevision(request);

    private bool IsFarAhead(WatchCommand.Create request) =>
        FindNewestRevision(request) is { } newest && HistoryBreak.GapImpliesBreak(newest, request.Start.Revision);

    /// <summary>Null if this node lacks the table, or a target that the watch needs. Opening the watch deals with that.</summary>
    private long? FindNewestRevision(WatchCommand.Create request)
    {
        if (tables.Find(request.Table) is not { } table)
            return null;
        if (sources.FindRedirect(table)?.IsAwaitingTarget(request.Start.Revision - 1) == true)
            return null;
        return Math.Max(table.FirstRevision, sources.LatestHeader(table).Revision);
    }

    private WatchMessage.Ended Refuse(WatchCommand.Create request, string reason) => new(
        request.Id,
        new ServerError(ErrorKind.Compacted, $"the watch cannot continue: {reason}; {WatchHub.ReadAgainHint}"),
        OldestRevision: Math.Max(1, FindNewestRevision(request) ?? 0));
}
