using Grpc.Core;
using Regatta.Protocol.Replication;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

internal sealed partial class GrpcRemoteSites
{
    public Task<NewerDataReceipt> ReportNewerDataAsync(NewerDataReport report, CancellationToken cancellationToken) => CallLeaderSiteAsync(
        node => new Metadata.MetadataClient(node).ReportNewerDataAsync(report, cancellationToken: cancellationToken),
        static e => e.StatusCode == StatusCode.Unavailable, cancellationToken);
}
