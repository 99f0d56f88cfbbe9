using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>The kinds of failures that callers must distinguish.</summary>
public enum FailureKind
{
    /// <summary>The node rejected the call or could not execute it. Nothing was changed. The error message comes from the node.</summary>
    Refused,

    /// <summary>No node was reachable or able to serve the call; nothing was changed.</summary>
    Unreachable,

    /// <summary>The call timed out. If it was a write, it is known not to have been applied.</summary>
    TimedOut,

    /// <summary>
    /// A write was sent, but its reply was lost. The write might have been applied, or might be applied later. The client never retries it.
    /// </summary>
    OutcomeUnknown,

    /// <summary>
    /// The write was applied, but its result is not available yet: the change has not reached this site or a cache, or the newly
    /// created table is not ready. Do not retry the write.
    /// </summary>
    Applied,
}

/// <summary>A call failed. <see cref="Exception.Message"/> says why, <see cref="Hint"/> says what to do.</summary>
public sealed class RegattaException : Exception
{
    /// <summary>Creates the exception. This constructor is public so that applications can throw it from fakes in their tests.</summary>
    public RegattaException(FailureKind kind, StatusCode status, string message, string hint = "", Exception? inner = null)
        : base(message, inner)
    {
        Kind = kind;
        Status = status;
        Hint = hint;
        Google.Rpc.ErrorInfo info = inner is RpcException failure ? ErrorDetails.Of(failure) : new();
        (Reason, Metadata) = (info.Reason, info.Metadata);
    }

    public FailureKind Kind { get; }

    /// <summary>The gRPC status code, from the node or from the client's gRPC library.</summary>
    public StatusCode Status { get; }

    /// <summary>
    /// The error code from the node, such as <see cref="ErrorReasons.TableNotFound"/>. Unlike the message, it is stable, so programs can
    /// test for it. Empty if no node answered.
    /// </summary>
    public string Reason { get; }

    /// <summary>
    /// Details of the error as name-value pairs. The names depend on <see cref="Reason"/>; see docs/reference/api-errors.md.
    /// </summary>
    public IReadOnlyDictionary<string, string> Metadata { get; }

    /// <summary>Advice for the caller, as a lowercase phrase without a final period. Empty if the message is enough.</summary>
    public string Hint { get; }
}
