using Grpc.Core;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>Maps server errors to gRPC statuses (code and message) for the native API (regatta.v1).</summary>
internal static class V1Errors
{
    public static Status StatusOf(ServerError error) => new((StatusCode)error.General, error.Message);

    public static RpcException ToRpcException(this ServerError error) => new(StatusOf(error));
}
