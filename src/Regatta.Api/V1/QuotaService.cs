using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Quotas;

namespace Regatta.Api.V1;

internal sealed class QuotaService(QuotaAdmin admin) : Quotas.QuotasBase, IFeatureService
{
    public ServiceDescriptor Descriptor => Quotas.Descriptor;

    public void Bind(ServiceBinderBase binder) => Quotas.BindService(binder, this);

    public void BindDryRuns(ServiceBinderBase binder)
    {
        DryRunMethods.Bind(binder, Descriptor.FullName, nameof(SetSize), SizeQuota.Parser, SetSize);
        DryRunMethods.Bind(binder, Descriptor.FullName, nameof(SetRate), WriteRate.Parser, SetRate);
    }

    public override Task<QuotaChanged> SetSize(SizeQuota request, ServerCallContext context) =>
        admin.SetAsync(IncomingGrpcCall.Of(context), request);

    public override Task<QuotaChanged> SetRate(WriteRate request, ServerCallContext context) =>
        admin.SetAsync(IncomingGrpcCall.Of(context), request);

    public override Task<QuotaList> List(ListQuotasRequest request, ServerCallContext context) =>
        admin.ListAsync(IncomingGrpcCall.Of(context), request.Changes);
}
