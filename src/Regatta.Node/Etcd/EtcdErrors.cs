using Grpc.Core;
using Regatta.Core;

namespace Regatta.Node;

/// <summary>Errors with etcd's codes and texts: client libraries compare them.</summary>
internal static class EtcdErrors
{
    public static readonly Rejection KeyIsEmpty = Rejection.Invalid("etcdserver: key is not provided");
    public static readonly Rejection KeyNotFound = Rejection.Invalid("etcdserver: key not found");
    public static readonly Rejection ValueProvided = Rejection.Invalid("etcdserver: value is provided");
    public static readonly Rejection LeaseProvided = Rejection.Invalid("etcdserver: lease is provided");
    public static readonly Rejection LeaseNotFound = Rejection.NotFound("etcdserver: requested lease not found");
    public static readonly Rejection LeaseExists = Rejection.Precondition("etcdserver: lease already exists");
    public static readonly Rejection TtlTooLarge = new(StatusCode.OutOfRange, "etcdserver: too large lease TTL");
    public static readonly Rejection NoLeader = new(StatusCode.Unavailable, "etcdserver: no leader");
    public static readonly Rejection NoSuchLeader = Rejection.Precondition("etcdserver: bad leader transferee");
    public static readonly Rejection TooManyOperations = Rejection.Invalid("etcdserver: too many operations in txn request");
    public static readonly Rejection DuplicateKey = Rejection.Invalid("etcdserver: duplicate key given in txn request");
    public static readonly Rejection InvalidSortOption = Rejection.Invalid("etcdserver: invalid sort option");
    public static readonly Rejection TooLarge = Rejection.Invalid("etcdserver: request is too large");
    public static readonly Rejection Compacted = new(StatusCode.OutOfRange, "etcdserver: mvcc: required revision has been compacted");
    public static readonly Rejection FutureRevision = new(StatusCode.OutOfRange, "etcdserver: mvcc: required revision is a future revision");
    public static readonly Rejection NoAuthentication = Rejection.Precondition("etcdserver: authentication is not enabled");

    private static readonly Rejection NoSpace = new(StatusCode.ResourceExhausted, "etcdserver: mvcc: database space exceeded");
    private static readonly Rejection TooManyRequests = new(StatusCode.ResourceExhausted, "etcdserver: too many requests");

    // Not UNAVAILABLE, which means here that nothing was written. Clients of etcd look at the text.
    public static readonly Rejection FateUnknown = new(StatusCode.Unknown, "etcdserver: request timed out, possibly due to previous leader failure");

    public static Rejection Of(TxnRefusal refusal) => refusal switch
    {
        TxnRefusal.KeyNotFound => KeyNotFound,
        TxnRefusal.FutureRevision => FutureRevision,
        TxnRefusal.LeaseNotFound => LeaseNotFound,
        TxnRefusal.LeaseExists => LeaseExists,
        _ => Compacted,
    };

    /// <summary>Why a write was not answered.</summary>
    public static RpcException Proposal(in Tables.ProposalOutcome outcome, CallDeadline deadline) => outcome switch
    {
        { Result: TxnRefusedResult refused } => Of(refused.Reason).ToException(),
        { Failure: RaftLog.GroupFailure.DiskFull } => NoSpace.ToException(),
        { Failure: RaftLog.GroupFailure.Overloaded } => TooManyRequests.ToException(),
        { Failure: RaftLog.GroupFailure.Unknown } when !deadline.Token.IsCancellationRequested => FateUnknown.ToException(),
        _ => Failures.Proposal(outcome, deadline),
    };
}
