using System.Text.Json;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Server;

namespace Regatta.Api.Http.Kv;

/// <summary>Maps server errors to HTTP statuses and problem details.</summary>
internal static class Problems
{
    /// <summary>A status that keeps the error, because HTTP tells more kinds apart than gRPC does.</summary>
    public static Status StatusOf(ServerError error) => new((StatusCode)error.General, error.Message, error.ToException());

    public static Problem Of(RpcException failure)
    {
        (int status, string code) = (failure.Status.DebugException as ServerException)?.Error switch
        {
            { Kind: ErrorKind.TableNotFound } => (StatusCodes.Status404NotFound, "table_not_found"),
            { Kind: ErrorKind.Compacted } => (StatusCodes.Status410Gone, "history_gone"),
            { Kind: ErrorKind.ConditionFailed } => (StatusCodes.Status412PreconditionFailed, "condition_failed"),
            { Kind: ErrorKind.TooLarge } => (StatusCodes.Status413PayloadTooLarge, "too_large"),
            { Kind: ErrorKind.DiskFull } => (StatusCodes.Status507InsufficientStorage, "disk_full"),
            { General: ErrorKind.FailedPrecondition } => (StatusCodes.Status409Conflict, "conflict"),
            _ => (HttpBodies.StatusOf(failure.StatusCode), JsonNamingPolicy.SnakeCaseLower.ConvertName($"{failure.StatusCode}")),
        };
        return Problem.Of(status, code, failure.Status.Detail);
    }

    public static Task SendAsync(HttpContext http, RpcException failure) => Reply.Of(Of(failure)).SendAsync(http, failure.Trailers);
}
