using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.GoRegatta;
using Regatta.Server.Leadership;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Repairs;

namespace Regatta.Node.Startup;

/// <summary>
/// Opens the catalogue, after a repair if it needs one. The node serves nothing until then, because the catalogue has the access rules.
/// </summary>
/// <param name="withUpstream">Makes calls to the upstream. Null if the node has none that sends files.</param>
internal sealed partial class CatalogueStartup(
    NodeDirectory directory, IGroupHost groups, Func<Func<IRemoteSiteClient, Task<TableCatalogue>>, Task<TableCatalogue>>? withUpstream,
    StartupStatus progress, TimeProvider time, ILogger<CatalogueStartup> logger)
{
    private const string NoOtherCopyAdvice =
        "Nothing was changed. If files were moved or a volume is not mounted, put them back. "
            + "Otherwise promote another site, or restore a backup.";

    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(15);

    private readonly GroupSpec _spec = TableCatalogue.CreateGroupSpec(directory.Identity.HistoryId);

    /// <summary>Starts the catalogue's Raft group. The group might not have applied its log yet when this returns.</summary>
    public async Task<TableCatalogue> OpenAsync(CancellationToken cancellationToken)
    {
        try
        {
            return await StartAsync(cancellationToken);
        }
        catch (Exception e) when (groups.Repairs.GetDamage(_spec.GroupId) is not null)
        {
            if (groups.PeerRpc.Nodes.Length == 1 && withUpstream is null)
                throw new InvalidDataException($"{e.Message} {NoOtherCopyAdvice}", e);
            return await (withUpstream?.Invoke(sites => RepairAsync(e.Message, sites, cancellationToken))
                ?? RepairAsync(e.Message, sites: null, cancellationToken));
        }
    }

    private async Task<TableCatalogue> StartAsync(CancellationToken cancellationToken)
    {
        TableCatalogue catalogue = new(await groups.StartAsync(_spec, cancellationToken), _spec.Incarnation.History, time)
        {
            FirstUpstreamKind = GoRegattaUpstream.FirstKindOf(_spec.Incarnation.History),
        };
        // A damaged record would otherwise fail every start, before the loop that repairs tables has begun.
        _ = catalogue.Read(CountRecords);
        return catalogue;
    }

    private static int CountRecords(ITableView view)
    {
        using ITableCursor records = view.Scan(KeyRange.From(default));
        int count = 0;
        while (records.MoveNext())
            count++;
        return count;
    }

    private async Task<TableCatalogue> RepairAsync(string damage, IRemoteSiteClient? sites, CancellationToken cancellationToken)
    {
        LogRepairing(damage);
        progress.Report($"repairing the catalogue ({damage})");
        await Task.Delay(directory.Repairs.GetBackoff(time.GetUtcNow()), time, cancellationToken);
        Backoff backoff = TableRepairs.NewBackoff();
        RepairUpstream? upstream = sites is null ? null : CreateUpstream(sites, upstreamEpoch: default);
        while (await groups.Repairs.RepairAsync(_spec.GroupId, upstream, cancellationToken) is { } error)
        {
            progress.Report($"repairing the catalogue ({damage}); the last attempt failed: {error}");
            await Task.Delay(backoff.Next(), time, cancellationToken);
            if (sites is not null && groups.PeerRpc.Nodes.Length == 1
                && await QueryEpochAsync(sites, cancellationToken) is { } upstreamEpoch)
                upstream = CreateUpstream(sites, upstreamEpoch);
        }

        directory.Repairs.Record("the catalogue", time.GetUtcNow());
        return await StartAsync(cancellationToken);
    }

    // A relay refuses a site that has missed a promotion, and this node hears no gossip yet. Like a new node, it believes its upstream.
    private async Task<SiteEpoch?> QueryEpochAsync(IRemoteSiteClient sites, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(RequestTimeout, time, cancellationToken);
        try
        {
            OfferRequest request = new() { HistoryId = CommandProtoMapper.Id(_spec.Incarnation.History) };
            return CommandProtoMapper.FromProto((await sites.GetOfferAsync(sites.UpstreamNode, request, limit.Token)).Epoch);
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            return null;
        }
    }

    // The catalogue is small, so its history is compared only after the transfer.
    private RepairUpstream CreateUpstream(IRemoteSiteClient sites, SiteEpoch upstreamEpoch)
    {
        SiteEpoch announced = CommandProtoMapper.FromProto(EpochAnnouncementStore.Read(directory.AnnouncedEpochPath)?.Epoch);
        return new RepairUpstream(
            local => UpstreamSnapshotFetcher.CreateFetchCall(
                sites, LeaderSiteTables.CatalogueTableName, _spec.Incarnation, new[] { local, announced, upstreamEpoch }.Max()),
            (state, _) =>
            {
                if (directory.MayBeLeaderSite(state.Epoch))
                    throw new IOException("it may lack writes, because this site was the leader site; promote another site");
                return Task.FromResult<long?>(0);
            });
    }

    [LoggerMessage(LogLevel.Error, "Catalogue is damaged: {Damage} The node starts once it has a good copy; /readyz shows any obstacle")]
    private partial void LogRepairing(string damage);
}
