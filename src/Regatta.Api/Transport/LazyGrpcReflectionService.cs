using Google.Protobuf.Reflection;
using Grpc.Core;
using Grpc.Reflection;
using Alpha = Grpc.Reflection.V1Alpha;
using Stable = Grpc.Reflection.V1;

namespace Regatta.Api.Transport;

/// <summary>Builds the descriptors on first use, because they are large and most nodes never need them.</summary>
internal sealed class LazyGrpcReflectionService(Func<ServiceDescriptor[]> services) : Stable.ServerReflection.ServerReflectionBase
{
    private readonly Lazy<ReflectionV1ServiceImpl> _service = new(() => new(services()));

    public override Task ServerReflectionInfo(
        IAsyncStreamReader<Stable.ServerReflectionRequest> requestStream,
        IServerStreamWriter<Stable.ServerReflectionResponse> responseStream, ServerCallContext context) =>
        _service.Value.ServerReflectionInfo(requestStream, responseStream, context);
}

internal sealed class LazyGrpcAlphaReflectionService(Func<ServiceDescriptor[]> services) : Alpha.ServerReflection.ServerReflectionBase
{
    private readonly Lazy<ReflectionServiceImpl> _service = new(() => new(services()));

    public override Task ServerReflectionInfo(
        IAsyncStreamReader<Alpha.ServerReflectionRequest> requestStream,
        IServerStreamWriter<Alpha.ServerReflectionResponse> responseStream, ServerCallContext context) =>
        _service.Value.ServerReflectionInfo(requestStream, responseStream, context);
}
