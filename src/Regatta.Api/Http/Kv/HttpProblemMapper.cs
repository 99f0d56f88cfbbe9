using System.Text.Json;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Server;

namespace Regatta.Api.Http.Kv;

internal static class HttpProblemMapper
{
    /// <param name="target">The request's URL, used to explain a "table not found" error. Optional.</param>
    public static Problem Of(RpcException failure, RawUrlParts? target = null)
    {
        ServerError error = V1Errors.FromRpcException(failure);
        (int status, string code) = error switch
        {
            { Kind: ErrorKind.TableNotFound } => (StatusCodes.Status404NotFound, "table_not_found"),
            { Kind: ErrorKind.Compacted } => (StatusCodes.Status410Gone, "history_gone"),
            { Kind: ErrorKind.ConditionFailed } => (StatusCodes.Status412PreconditionFailed, "condition_failed"),
            { Kind: ErrorKind.TooLarge } => (StatusCodes.Status413PayloadTooLarge, "too_large"),
            { Kind: ErrorKind.DiskFull } => (StatusCodes.Status507InsufficientStorage, "disk_full"),
            { Kind: ErrorKind.TableFull } => (StatusCodes.Status507InsufficientStorage, "table_full"),
            { GeneralKind: ErrorKind.FailedPrecondition } => (StatusCodes.Status409Conflict, "conflict"),
            _ => (HttpBodies.ToHttpStatus(failure.StatusCode), JsonNamingPolicy.SnakeCaseLower.ConvertName($"{failure.StatusCode}")),
        };
        // For "table not found", include the URL pattern in the message. Users who come from Consul tend to omit the table name, so the
        // first segment of their key is mistaken for it.
        return Problem.Of(status, code, error.Kind, error.Kind == ErrorKind.TableNotFound && target is not null
            ? $"table '{target.Table}' not found; the URL pattern is {target.RouteTemplate}, and `regatta table list` shows the tables"
            : failure.Status.Detail);
    }

    public static Task SendAsync(HttpContext http, RpcException failure) => KvHttpReply.Of(Of(failure)).SendAsync(http, failure.Trailers);
}
