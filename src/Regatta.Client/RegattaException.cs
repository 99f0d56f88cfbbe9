using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>The kinds of failures that callers must distinguish.</summary>
public enum FailureKind
{
    /// <summary>The node refused the call or failed; nothing was changed. The message is the node's.</summary>
    Refused,

    /// <summary>No node was reachable or able to serve the call; nothing was changed.</summary>
    Unreachable,

    /// <summary>A read was not answered in time, or a write was abandoned before it changed anything.</summary>
    TimedOut,

    /// <summary>A write was sent and its answer was lost: it may have been applied, or may still be. The client never repeats it.</summary>
    OutcomeUnknown,

    /// <summary>
    /// The write was applied, so do not retry it, but a later step failed. Either the change has not reached this site yet, or a new table
    /// is not ready.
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

    /// <summary>The values that come with <see cref="Reason"/>; see docs/reference/api-errors.md.</summary>
    public IReadOnlyDictionary<string, string> Metadata { get; }

    /// <summary>Advice for the caller, as a lowercase phrase without a final period. Empty if the message is enough.</summary>
    public string Hint { get; }
}
