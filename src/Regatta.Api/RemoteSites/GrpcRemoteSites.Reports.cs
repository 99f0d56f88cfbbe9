using Grpc.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

// The reports of sites. An upstream of an older version takes one whole report per call, and answers with those of all sites.
internal sealed partial class GrpcRemoteSites
{
    public async Task<ReportReceipt> SendReportsAsync(ReportBatch batch, CancellationToken cancellationToken)
    {
        try
        {
            return await AskUpstreamAsync(node => node.SendReportsAsync(batch, cancellationToken: cancellationToken), cancellationToken);
        }
        catch (LeaderSiteException e) when (e.InnerException is RpcException { StatusCode: StatusCode.Unimplemented })
        {
            return await SendSinglyAsync(batch, cancellationToken);
        }
    }

    public async Task<ReportList> ListReportsAsync(ReportQuery query, CancellationToken cancellationToken)
    {
        try
        {
            return await AskUpstreamAsync(node => node.ListReportsAsync(query, cancellationToken: cancellationToken), cancellationToken);
        }
        catch (LeaderSiteException e) when (e.InnerException is RpcException { StatusCode: StatusCode.Unimplemented })
        {
            // The receipts have brought them all.
            return new ReportList();
        }
    }

    private async Task<ReportReceipt> SendSinglyAsync(ReportBatch batch, CancellationToken token)
    {
        SitesResponse[] answers = await Task.WhenAll(batch.Delta.Reports
            .Select(report => new SiteReport(report)
            {
                NotBefore = batch.NotBefore is { } sent ? new ClockReading(sent) { Ms = sent.Ms - (long)report.AgeMs } : null,
            })
            .Select(report => AskUpstreamAsync(node => node.ReportAsync(report, cancellationToken: token), token)));
        ReportReceipt receipt = new() { UnknownSites = { batch.Delta.Renewals.Select(static renewal => renewal.Site) } };
        if (answers is [.., { Sites.Count: > 0 } last])
        {
            (receipt.Site, receipt.Answered) = (last.Sites[0].Id, last.Answered);
            receipt.Path = new ReportDelta { Reports = { last.Sites } };
        }

        return receipt;
    }

    private Task<T> AskUpstreamAsync<T>(Func<Metadata.MetadataClient, AsyncUnaryCall<T>> call, CancellationToken token) =>
        CallAsync(endpoints, node => call(new Metadata.MetadataClient(node)), static _ => false, token);
}
