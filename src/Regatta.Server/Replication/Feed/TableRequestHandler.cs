using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Freshness;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Feed;

/// <summary>Answers other sites' requests for the list of tables and for a table's freshness watermark. Thread-safe.</summary>
internal sealed class TableRequestHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, WriteGate gate, WatermarkMessages messages,
    CallDeadlinePool deadlines, TimeProvider time)
{
    public async Task<MetadataResponse> ListTablesAsync(Call call)
    {
        served.ThrowIfNoCatalogue();
        UpstreamKind upstream = catalogue.UpstreamKind;
        if (!upstream.CanBeRelayed)
            throw ServerError.FailedPrecondition(
                $"cannot replicate from the upstream site, because it still follows {upstream.Name}; promote the upstream site first, "
                    + "or point your site's replication.leader-address at another site").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        CatalogueState state = catalogue.Read();
        MetadataResponse reply = new() { HistoryId = CommandProtoMapper.Id(catalogue.HistoryId), FormatVersion = WireVersion.Current };
        foreach (string name in state.Tables.Select(static table => table.Name).Where(access.GetReplicableTableFilter(call))
            .Order(StringComparer.Ordinal))
            reply.Tables.Add(new Table { Name = name, Type = Table.Types.Type.Replicated });
        return reply;
    }

    public async Task<ProbeResponse> ProbeWatermarksAsync(Call call, ProbeRequest request)
    {
        served.ThrowIfClosed();
        access.Authorize(call, RequiredAccess.Replicate(request.Table.DecodeName()));
        ServedTable table = served.Get(request.Table);
        using CallDeadline deadline = deadlines.Start(call);
        long receivedAt = time.GetTimestamp();
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        if (!gate.CanWrite(table))
            throw ServerError.NotLeaderSite.ToException();
        FreshnessWatermark watermark = FreshnessWatermark.TryCreate(table.Group.Reader, receivedAt)
            ?? throw new ServerException(ErrorKind.Unavailable,
                "the leader site could not read the table's latest revision, because the table was closed, replaced or compacted "
                    + "during the call; try again");
        table.Freshness.AddLocalWatermark(watermark);
        return messages.Encode([(table, watermark)], receivedAt);
    }
}
