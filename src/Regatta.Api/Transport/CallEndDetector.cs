using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Detects whether a gRPC call has already ended, because its deadline passed or its client cancelled it. The gRPC library throws if we
/// send on such a call. This check lets us treat that exception as a cancellation instead of a bug.
/// </summary>
internal static class CallEndDetector
{
    /// <summary>
    /// Whether the call has ended. Checking the cancellation token is not enough: at the deadline, the gRPC library sets the status and
    /// completes the response before it cancels the token.
    /// </summary>
    public static bool HasEnded(ServerCallContext context) => context.CancellationToken.IsCancellationRequested
        || context.Status.StatusCode == StatusCode.DeadlineExceeded
        || HttpCallContext.GetHttpContextOf(context).RequestAborted.IsCancellationRequested;

    /// <exception cref="OperationCanceledException">The call has ended.</exception>
    public static async Task WriteHeadersAsync(ServerCallContext context, Metadata headers)
    {
        try
        {
            await context.WriteResponseHeadersAsync(headers);
        }
        catch (InvalidOperationException e) when (HasEnded(context))
        {
            throw new OperationCanceledException(e.Message, e, context.CancellationToken);
        }
    }
}
