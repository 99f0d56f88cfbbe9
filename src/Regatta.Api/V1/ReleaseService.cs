using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases;
using Regatta.Server.Features.Releases.Readers;

namespace Regatta.Api.V1;

internal sealed class ReleaseService(ReleaseOperations operations, ReleaseQueries queries, ReleaseAckHandler acknowledgements)
    : Releases.ReleasesBase, IFeatureService
{
    public ServiceDescriptor Descriptor => Releases.Descriptor;

    public bool IsForwarded => true;

    public void Bind(ServiceBinderBase binder) => Releases.BindService(binder, this);

    public void BindDryRuns(ServiceBinderBase binder)
    {
        DryRunMethods.Bind(binder, Descriptor.FullName, nameof(Rollback), RollbackRequest.Parser, Rollback);
        DryRunMethods.Bind(binder, Descriptor.FullName, nameof(Remove), RemoveReleasesRequest.Parser, Remove);
    }

    public override Task<ReleaseStatus> Init(InitReleasesRequest request, ServerCallContext context) =>
        operations.EnableStagingAsync(IncomingGrpcCall.Of(context), request);

    public override Task<RemoveReleasesResponse> Remove(RemoveReleasesRequest request, ServerCallContext context) =>
        operations.DisableStagingAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseDiff> Diff(ReleaseDiffRequest request, ServerCallContext context) =>
        queries.DiffAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Start(StartReleaseRequest request, ServerCallContext context) =>
        operations.StartAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Rollback(RollbackRequest request, ServerCallContext context) =>
        operations.RollbackAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Approve(ReleaseStepRequest request, ServerCallContext context) =>
        operations.ApproveAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Promote(ReleaseStepRequest request, ServerCallContext context) =>
        operations.PromoteAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Pause(ReleaseStepRequest request, ServerCallContext context) =>
        operations.PauseAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Resume(ReleaseStepRequest request, ServerCallContext context) =>
        operations.ResumeAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Abort(ReleaseStepRequest request, ServerCallContext context) =>
        operations.AbortAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Hotfix(HotfixRequest request, ServerCallContext context) =>
        operations.HotfixAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Status(ReleaseStatusRequest request, ServerCallContext context) =>
        queries.GetStatusAsync(IncomingGrpcCall.Of(context), request.Table);

    public override Task<AcknowledgeResponse> Acknowledge(AcknowledgeRequest request, ServerCallContext context) =>
        acknowledgements.AcknowledgeAsync(IncomingGrpcCall.Of(context), request);
}
