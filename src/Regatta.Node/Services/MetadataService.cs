using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Node;

/// <summary>
/// Reports the leader site's tables to follower sites: their names, their history, and their freshness watermarks. Also the sites' calls about who leads.
/// </summary>
internal sealed class MetadataService(
    Catalogue catalogue, Guid history, ServedTables served, SiteLeadership leadership, SiteMeetings meetings, Promotion promotion, SiteReports reports, WatermarkCollector collector, ProbeMessages messages, CallDeadlines deadlines,
    TimeProvider time) : Metadata.MetadataBase
{
    public override async Task<MetadataResponse> Get(MetadataRequest request, ServerCallContext context)
    {
        if (served.Closed is { } closed)
            throw closed.ToException();
        using CallDeadline deadline = deadlines.Start(context);
        await Freshness.BarrierAsync(catalogue.Group, deadline);
        CatalogueState state = catalogue.Read();
        MetadataResponse reply = new() { HistoryId = ByteString.CopyFrom(history.ToByteArray(bigEndian: true)), CatalogueIsEmpty = state.Revision == 0 };
        foreach (string name in state.Tables.Select(static table => table.Name).Order(StringComparer.Ordinal))
            reply.Tables.Add(new Table { Name = name, Type = Table.Types.Type.Replicated });
        return reply;
    }

    public override async Task<ProbeResponse> Probe(ProbeRequest request, ServerCallContext context)
    {
        if (served.Closed is { } closed)
            throw closed.ToException();
        if (!request.Table.IsEmpty)
            return await ProbeAsync(served.Get(request.Table), context);
        if (!leadership.Leads)
            throw new NotLeadingException();
        long received = time.GetTimestamp();
        await collector.RefreshAsync();
        return messages.Known(received);
    }

    public override async Task<Meeting> Meet(Meeting request, ServerCallContext context)
    {
        if (served.Closed is { } closed)
            throw closed.ToException();
        return await ReadableAsync(() => meetings.AnswerAsync(request, context.CancellationToken));
    }

    public override async Task<SitesResponse> Report(SiteReport request, ServerCallContext context)
    {
        if (!leadership.Leads)
            throw new NotLeadingException();
        return await ReadableAsync(() => reports.AnswerAsync(request, context.CancellationToken));
    }

    public override async Task<AppointResponse> Appoint(AppointRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        return await ReadableAsync(async () =>
        {
            if (CommandMessages.Id(request.HistoryId) != history)
                throw Rejection.Precondition($"this site has the history {history:N}").ToException();
            await promotion.AppointAsync(request.Node ?? throw Rejection.Invalid("node must be set").ToException(), deadline);
            return new AppointResponse();
        });
    }

    /// <summary>Answers a request whose ids may be malformed.</summary>
    private static async Task<TReply> ReadableAsync<TReply>(Func<Task<TReply>> answer)
    {
        try
        {
            return await answer();
        }
        catch (InvalidDataException e)
        {
            throw Rejection.Invalid(e.Message).ToException();
        }
    }

    private async Task<ProbeResponse> ProbeAsync(ServedTable table, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        long received = time.GetTimestamp();
        await Freshness.BarrierAsync(table.Group, deadline);
        if (!leadership.Accepts(table))
            throw new NotLeadingException();
        FreshnessWatermark own = FreshnessWatermark.Of(table.Group.Reader, received) ?? throw new RpcException(new Status(StatusCode.Unavailable, "the table has changed meanwhile; ask again"));
        table.Freshness.Confirm(own);
        return messages.Of([(table, own)], received);
    }
}
