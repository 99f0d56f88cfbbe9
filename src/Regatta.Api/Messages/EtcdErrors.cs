using System.Collections.Frozen;
using Grpc.Core;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>Maps server errors to etcd's exact status codes and texts, because etcd's client libraries compare them.</summary>
internal static class EtcdErrors
{
    public const string CompactedMessage = "etcdserver: mvcc: required revision has been compacted";

    /// <summary>
    /// etcd's status for each specific error kind. Null if etcd has no such error, in which case the native API's status is sent.
    /// </summary>
    public static readonly FrozenDictionary<ErrorKind, Status?> StatusByKind = new Dictionary<ErrorKind, Status?>
    {
        [ErrorKind.NotLeaderSite] = null,
        [ErrorKind.TableNotFound] = new(StatusCode.Unavailable,
            "the table that etcd.listen assigns to this port does not exist yet; create it with `regatta table create`"),
        [ErrorKind.NoLeader] = new(StatusCode.Unavailable, "etcdserver: no leader"),
        [ErrorKind.KeyMissing] = new(StatusCode.InvalidArgument, "etcdserver: key is not provided"),
        [ErrorKind.TooLarge] = new(StatusCode.InvalidArgument, "etcdserver: request is too large"),
        [ErrorKind.TooManyOperations] = new(StatusCode.InvalidArgument, "etcdserver: too many operations in txn request"),
        [ErrorKind.DiskFull] = new(StatusCode.ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        [ErrorKind.TableFull] = new(StatusCode.ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        [ErrorKind.Overloaded] = new(StatusCode.ResourceExhausted, "etcdserver: too many requests"),
        // The write might have been applied, so use UNKNOWN: in Regatta, UNAVAILABLE promises that nothing was written. etcd's clients
        // still recognize the error by its text.
        [ErrorKind.ProposalLost] = new(StatusCode.Unknown, "etcdserver: request timed out, possibly due to previous leader failure"),
        [ErrorKind.KeyNotFound] = new(StatusCode.InvalidArgument, "etcdserver: key not found"),
        [ErrorKind.FutureRevision] = new(StatusCode.OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        [ErrorKind.Compacted] = new(StatusCode.OutOfRange, CompactedMessage),
        [ErrorKind.LeaseNotFound] = new(StatusCode.NotFound, "etcdserver: requested lease not found"),
        [ErrorKind.LeaseExists] = new(StatusCode.FailedPrecondition, "etcdserver: lease already exists"),
        [ErrorKind.LeaseTtlTooLarge] = new(StatusCode.OutOfRange, "etcdserver: too large lease TTL"),
        [ErrorKind.LeaseEndedInQueue] = new(StatusCode.Unknown, "mutex: session is expired"),
        [ErrorKind.NodeNotFound] = new(StatusCode.FailedPrecondition, "etcdserver: bad leader transferee"),
        [ErrorKind.IdentityMissing] = new(StatusCode.InvalidArgument, "etcdserver: user name is empty"),
        [ErrorKind.IdentityRefused] = new(StatusCode.Unauthenticated, "etcdserver: invalid auth token"),
        [ErrorKind.RightMissing] = new(StatusCode.PermissionDenied, "etcdserver: permission denied"),
        [ErrorKind.WrongPassword] = new(StatusCode.InvalidArgument, "etcdserver: authentication failed, invalid user ID or password"),
        [ErrorKind.ConditionFailed] = null,
        [ErrorKind.TableFrozen] = null,
        [ErrorKind.LockReserved] = null,
        [ErrorKind.TableStaged] = null,
        [ErrorKind.TableNotStaged] = null,
        [ErrorKind.DraftExists] = null,
        [ErrorKind.RequestTooLarge] = null,
        [ErrorKind.TablesTokenRefused] = null,
        [ErrorKind.UnknownMethod] = null,
        [ErrorKind.NoHistory] = null,
        [ErrorKind.KeyLeased] = null,
        [ErrorKind.NodeCutOff] = null,
        [ErrorKind.UnknownHistory] = null,
        [ErrorKind.OtherDeployment] = null,
    }.ToFrozenDictionary();

    /// <summary>
    /// Authentication and permission errors are formatted the way Go prints a gRPC status, because etcd's clients expect exactly that text.
    /// </summary>
    public static string CancelReasonOf(ServerError error)
    {
        if (error.GeneralKind is not (ErrorKind.Unauthenticated or ErrorKind.PermissionDenied))
            return error.Message;
        Status status = StatusOf(error);
        return $"rpc error: code = {status.StatusCode} desc = {status.Detail}";
    }

    public static Status StatusOf(ServerError error) => StatusByKind.GetValueOrDefault(error.Kind) ?? V1Errors.StatusOf(error);
}
