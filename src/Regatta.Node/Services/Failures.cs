using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>
/// Status codes of failures after admission. If the outcome of a write is unknown, the code is UNKNOWN and never UNAVAILABLE: client
/// libraries retry on UNAVAILABLE, and the write could be done twice. <see cref="GuardedMethod"/> adds a trailer to UNAVAILABLE that says,
/// for programs, that nothing was written.
/// </summary>
internal static class Failures
{
    public const string NothingHappened = "nothing was written, trying again is safe";

    public const string FateUnknown = "the write was accepted and may or may not have been applied, now or later; read to find out before you repeat it";

    /// <summary>A write that was abandoned before it had any effect: its deadline passed or its client disconnected.</summary>
    public static RpcException GivenUp(CallDeadline deadline) => deadline.Expired(NothingHappened, WriteOutcome.NotApplied);

    public static RpcException Proposal(in ProposalOutcome outcome, CallDeadline deadline)
    {
        if (outcome.Result is NotLeadingResult)
            return new NotLeadingException();
        bool expired = deadline.Token.IsCancellationRequested;
        return outcome.Failure switch
        {
            GroupFailure.Unknown when expired => deadline.Expired(FateUnknown),
            GroupFailure.Unknown => Make(StatusCode.Unknown, outcome.Reason is { } reason ? $"{reason.TrimEnd('.')}: {FateUnknown}" : FateUnknown),
            GroupFailure.Cancelled => GivenUp(deadline),
            _ => Make(Code(outcome.Failure), outcome.Reason ?? outcome.Failure.ToString()),
        };
    }

    public static RpcException Barrier(in BarrierOutcome outcome, CallDeadline deadline)
    {
        bool expired = deadline.Token.IsCancellationRequested;
        return outcome.Failure is GroupFailure.Cancelled or GroupFailure.Unknown && expired
            ? deadline.Expired("the read could not be confirmed to be up to date in time; a serializable read would not wait")
            : Make(Code(outcome.Failure), outcome.Reason ?? outcome.Failure.ToString());
    }

    private static StatusCode Code(GroupFailure failure) => failure switch
    {
        GroupFailure.Overloaded or GroupFailure.DiskFull => StatusCode.ResourceExhausted,
        _ => StatusCode.Unavailable,
    };

    private static RpcException Make(StatusCode code, string message) => new(new Status(code, message));
}
