using Grpc.Core;
using Regatta.Protocol.Replication;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

internal sealed partial class GrpcRemoteSites
{
    public Task<ReportReceipt> SendReportsAsync(ReportBatch batch, CancellationToken cancellationToken) =>
        CallUpstreamAsync(node => node.SendReportsAsync(batch, cancellationToken: cancellationToken), cancellationToken);

    public Task<ReportList> ListReportsAsync(ReportQuery query, CancellationToken cancellationToken) =>
        CallUpstreamAsync(node => node.ListReportsAsync(query, cancellationToken: cancellationToken), cancellationToken);

    private Task<T> CallUpstreamAsync<T>(Func<Metadata.MetadataClient, AsyncUnaryCall<T>> call, CancellationToken token) =>
        CallAsync(endpoints, node => call(new Metadata.MetadataClient(node)), static _ => false, token);
}
