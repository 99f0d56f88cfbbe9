using Grpc.Core;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>The errors of regatta.v1: the status code of the general kind, and the server's message.</summary>
internal static class V1Errors
{
    public static Status StatusOf(ServerError error) => new((StatusCode)error.General, error.Message);

    public static RpcException ToRpcException(this ServerError error) => new(StatusOf(error));
}
