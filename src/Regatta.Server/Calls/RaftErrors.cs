using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Server.Calls;

internal static class RaftErrors
{
    public const string NotAppliedMessage = "nothing was written, trying again is safe";

    public const string LocalReadsHint = "reads from this site's own copy still work";

    public const string UnknownOutcomeMessage =
        "the write may or may not have been applied, and could still be applied later; check with a read before you retry";

    public static ServerException ExpiredBeforeWrite(CallDeadline deadline) =>
        deadline.ExpiredError(NotAppliedMessage, WriteOutcome.NotApplied);

    public static T ResultOrThrow<T>(this ProposalOutcome outcome, CallDeadline deadline)
        where T : CommandResult => outcome.Result as T ?? throw FromProposal(outcome, deadline);

    public static ServerException FromProposal(in ProposalOutcome outcome, CallDeadline deadline) => outcome switch
    {
        { Result: NotLeaderSiteResult } => ServerError.NotLeaderSite.ToException(),
        { Result: TxnRefusedResult refused } => FromRefusal(refused.Reason).ToException(),
        { Failure: GroupFailure.Unknown } when deadline.Token.IsCancellationRequested => deadline.ExpiredError(UnknownOutcomeMessage),
        { Failure: GroupFailure.Unknown, Reason: { } reason } =>
            new(ErrorKind.ProposalLost, $"{reason.TrimEnd('.')}; {UnknownOutcomeMessage}"),
        { Failure: GroupFailure.Unknown } => new(ErrorKind.ProposalLost, UnknownOutcomeMessage),
        { Failure: GroupFailure.Cancelled } => ExpiredBeforeWrite(deadline),
        _ => FromGroupFailure(outcome.Failure, outcome.Reason),
    };

    public static ServerError FromRefusal(TxnRefusal refusal) => refusal switch
    {
        TxnRefusal.KeyNotFound => new(ErrorKind.KeyNotFound, "the key does not exist, "
            + "but a put with ignore_value or ignore_lease needs an existing key"),
        TxnRefusal.FutureRevision => new(ErrorKind.FutureRevision, "the requested revision is newer than the table's current revision"),
        TxnRefusal.LeaseNotFound => ServerError.LeaseNotFound,
        TxnRefusal.LeaseExists => new(ErrorKind.LeaseExists, "a lease with this id already exists"),
        _ => new(ErrorKind.Compacted, "the requested revision was compacted; use a newer revision"),
    };

    /// <summary>Waits until this node has applied every entry that the Raft group committed before this call.</summary>
    public static async ValueTask ReadBarrierOrThrowAsync(this ITableGroup group, CallDeadline deadline)
    {
        deadline.ThrowIfStalled(group);
        BarrierOutcome outcome = await group.ReadBarrierAsync(deadline.Token);
        if (outcome.Succeeded)
            return;
        bool mayHaveTimedOut = outcome.Failure is GroupFailure.Cancelled or GroupFailure.Unknown;
        if (mayHaveTimedOut && deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(
                "the node could not confirm in time that its data is current; try again, or use a serializable (local) read");
        }

        throw FromGroupFailure(outcome.Failure, outcome.Reason);
    }

    /// <summary>
    /// Like <see cref="ReadBarrierOrThrowAsync"/>, but for use before proposing a write. On a timeout, the error tells the client that
    /// nothing was written.
    /// </summary>
    public static async ValueTask BarrierBeforeWriteAsync(this ITableGroup group, CallDeadline deadline)
    {
        deadline.ThrowIfStalled(group);
        if (await group.ReadBarrierAsync(deadline.Token) is { Succeeded: false } failed)
            throw deadline.Token.IsCancellationRequested ? ExpiredBeforeWrite(deadline) : FromGroupFailure(failed.Failure, failed.Reason);
    }

    private static ServerException FromGroupFailure(GroupFailure failure, string? reason) => new(
        failure switch
        {
            GroupFailure.NoLeader => ErrorKind.NoLeader,
            GroupFailure.Overloaded => ErrorKind.Overloaded,
            GroupFailure.DiskFull => ErrorKind.DiskFull,
            _ => ErrorKind.Unavailable,
        },
        reason ?? failure.ToString());
}
