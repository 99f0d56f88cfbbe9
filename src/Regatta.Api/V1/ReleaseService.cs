using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Releases;

namespace Regatta.Api.V1;

/// <summary>Implements the gRPC service regatta.v1ext.Releases.</summary>
internal sealed class ReleaseService(ReleaseOperations operations, ReleaseQueries queries, Acknowledgements acknowledgements)
    : Releases.ReleasesBase
{
    public override Task<ReleaseStatus> Init(InitReleasesRequest request, ServerCallContext context) =>
        operations.InitAsync(GrpcCall.Of(context), request);

    public override Task<RemoveReleasesResponse> Remove(RemoveReleasesRequest request, ServerCallContext context) =>
        operations.RemoveAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseDiff> Diff(ReleaseDiffRequest request, ServerCallContext context) =>
        queries.DiffAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Start(StartReleaseRequest request, ServerCallContext context) =>
        operations.StartAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Rollback(RollbackRequest request, ServerCallContext context) =>
        operations.RollbackAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Approve(ReleaseStepRequest request, ServerCallContext context) =>
        operations.ApproveAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Promote(ReleaseStepRequest request, ServerCallContext context) =>
        operations.PromoteAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Pause(ReleaseStepRequest request, ServerCallContext context) =>
        operations.PauseAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Resume(ReleaseStepRequest request, ServerCallContext context) =>
        operations.ResumeAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Abort(ReleaseStepRequest request, ServerCallContext context) =>
        operations.AbortAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Hotfix(HotfixRequest request, ServerCallContext context) =>
        operations.HotfixAsync(GrpcCall.Of(context), request);

    public override Task<ReleaseStatus> Status(ReleaseStatusRequest request, ServerCallContext context) =>
        queries.StatusAsync(GrpcCall.Of(context), request.Table);

    public override Task<AcknowledgeResponse> Acknowledge(AcknowledgeRequest request, ServerCallContext context) =>
        acknowledgements.AddAsync(GrpcCall.Of(context), request);
}
