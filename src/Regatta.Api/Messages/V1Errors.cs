using Grpc.Core;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>
/// Maps server errors to the gRPC statuses of the native API (regatta.v1): the code of the error's general kind, and its message.
/// </summary>
internal static class V1Errors
{
    public static Status StatusOf(ServerError error) => new((StatusCode)error.General, error.Message);

    public static RpcException ToRpcException(this ServerError error) => new(StatusOf(error));
}
