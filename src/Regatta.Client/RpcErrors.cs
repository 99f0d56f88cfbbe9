using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Converts gRPC errors to <c>RegattaException</c>: decides whether the call may have had an effect, and describes the failure.
/// </summary>
internal static class RpcErrors
{
    private const string AppliedHint = "do not repeat the write: it was applied";
    private const string UnknownOutcomeHint = "the write may have been applied: read before you repeat it";

    /// <summary>
    /// Whether the node is unavailable or unreachable. This includes a connection that broke while being established, which the gRPC
    /// library reports as INTERNAL with an inner exception.
    /// </summary>
    public static bool IsUnavailable(RpcException e) =>
        e.StatusCode == StatusCode.Unavailable
        || (e.StatusCode == StatusCode.Internal && BrokenCall.Broke(e));

    public static RegattaException ToException(RpcException e, Endpoint endpoint, bool isWrite)
    {
        if (BrokenCall.NeverSent(e))
            return UnreachableError(e, endpoint);
        if (isWrite && BrokenCall.ReplyWasTooLarge(e))
            return new(FailureKind.Applied, e.StatusCode, "the reply exceeds MaxReceiveBytes", AppliedHint, e);

        // The status code alone does not prove that the node refused the call, because some connection errors use the same codes.
        bool isFromNode = !BrokenCall.Broke(e);
        if (isFromNode && IsRefusal(e.StatusCode))
            return new(FailureKind.Refused, e.StatusCode, Describe(e), GetRejectionHint(e), e);

        WriteOutcome outcome = WriteOutcomes.Of(e);
        if (isWrite && outcome == WriteOutcome.Applied)
            return new(FailureKind.Applied, e.StatusCode, Describe(e), AppliedHint, e);
        if (isWrite && outcome == WriteOutcome.Unknown)
            return new(FailureKind.OutcomeUnknown, e.StatusCode, Describe(e), UnknownOutcomeHint, e);

        return e.StatusCode switch
        {
            StatusCode.DeadlineExceeded =>
                new(FailureKind.TimedOut, e.StatusCode, IsClientTimeout(e) ? $"{endpoint} did not answer in time" : Describe(e),
                    "allow more time or try again", e),
            StatusCode.Cancelled when !isFromNode => new(
                FailureKind.Refused, e.StatusCode, Describe(e),
                "a node cancels a read if its table is replaced or deleted, or if the reader pauses for too long; try again", e),
            _ when IsUnavailable(e) => new(FailureKind.Unreachable, e.StatusCode, Describe(e), "try again", e),
            _ => new(FailureKind.Refused, e.StatusCode, Describe(e), "", e),
        };
    }

    private static bool IsRefusal(StatusCode code) => code is StatusCode.InvalidArgument or StatusCode.FailedPrecondition
        or StatusCode.NotFound or StatusCode.AlreadyExists or StatusCode.OutOfRange or StatusCode.ResourceExhausted
        or StatusCode.Unauthenticated or StatusCode.PermissionDenied or StatusCode.Unimplemented;

    private static RegattaException UnreachableError(RpcException e, Endpoint endpoint) => new(
        FailureKind.Unreachable, e.StatusCode, $"no node answers at {endpoint} ({BrokenCall.Cause(e)})",
        "is a node running there, and is the address right?", e);

    /// <summary>Whether the call timed out with no response at all, as opposed to the node reporting a timeout.</summary>
    private static bool IsClientTimeout(RpcException e) =>
        e.StatusCode == StatusCode.DeadlineExceeded && ErrorDetails.Of(e).Reason.Length == 0;

    private static string Describe(RpcException e) => e switch
    {
        _ when IsClientTimeout(e) => "no answer came in time",
        _ when BrokenCall.Cause(e) is { } cause => $"the connection broke ({cause})",
        _ when ErrorDetails.Of(e).Metadata.TryGetValue(ErrorDetails.TableKey, out string? table) => $"{e.Status.Detail}: '{table}'",
        { Status.Detail: { Length: > 0 } detail } => detail,
        _ => $"the node answered {e.StatusCode} without a reason",
    };

    private static string GetRejectionHint(RpcException e) => e.StatusCode switch
    {
        _ when ErrorDetails.Of(e).Reason == ErrorReasons.RequestTooLarge => "send less in one request",
        // Waiting does not help, and the message says what does.
        _ when ErrorDetails.Of(e).Reason == "TABLE_FULL" => "",
        StatusCode.ResourceExhausted => "nothing was changed; try again later",
        StatusCode.Unauthenticated => "send a client certificate or a token",
        _ => "",
    };
}
