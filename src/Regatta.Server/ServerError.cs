using System.Collections.Immutable;
using System.Globalization;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Storage;

namespace Regatta.Server;

/// <summary>Why a call failed. The message tells the user what is wrong and what to do. Immutable.</summary>
internal sealed record ServerError(ErrorKind Kind, string Message)
{
    public static readonly ServerError Stopping = Unavailable("the node is stopping; try another one");

    /// <summary>
    /// The error for a table that was closed during a call: the node is stopping, the table was deleted, or a snapshot replaced its store.
    /// In the last case a retry uses the new store.
    /// </summary>
    public static readonly ServerError TableClosed = Unavailable("the table was closed while the call ran");

    public static readonly ServerError NotLeaderSite =
        new(ErrorKind.NotLeaderSite, "leadership is moving, or has moved, to a different site; nothing was written; try again");

    public static readonly ServerError NoLeader = new(ErrorKind.NoLeader,
        "this node cannot reach a Raft leader for the table; try again, and check `regatta status` if this persists");

    public static readonly ServerError LeaseNotFound = new(ErrorKind.LeaseNotFound,
        "there is no such lease; it may have expired or been revoked");

    // This message matches Go Regatta's exactly, because its clients might compare the text.
    public static readonly ServerError TableMustBeSet = Invalid("table must be set");

    /// <summary>Details of the error as name-value pairs, so that clients do not have to parse the message.</summary>
    public ImmutableSortedDictionary<string, string> Metadata { get; init; } = ImmutableSortedDictionary<string, string>.Empty;

    /// <summary>The broad category that <see cref="Kind"/> belongs to, such as NotFound for TableNotFound.</summary>
    public ErrorKind GeneralKind => Kind switch
    {
        ErrorKind.NotLeaderSite or ErrorKind.NoLeader or ErrorKind.NodeCutOff or ErrorKind.UnknownHistory => ErrorKind.Unavailable,
        ErrorKind.TableNotFound or ErrorKind.LeaseNotFound or ErrorKind.LeaseEndedInQueue or ErrorKind.NoHistory => ErrorKind.NotFound,
        ErrorKind.KeyMissing or ErrorKind.TooManyOperations or ErrorKind.KeyNotFound or ErrorKind.NodeNotFound => ErrorKind.InvalidArgument,
        ErrorKind.TooLarge or ErrorKind.LeaseExists or ErrorKind.ConditionFailed => ErrorKind.FailedPrecondition,
        ErrorKind.DiskFull or ErrorKind.TableFull or ErrorKind.Overloaded or ErrorKind.RequestTooLarge => ErrorKind.ResourceExhausted,
        ErrorKind.TableFrozen or ErrorKind.LockReserved => ErrorKind.Unavailable,
        ErrorKind.ProposalLost => ErrorKind.Unknown,
        ErrorKind.FutureRevision or ErrorKind.Compacted or ErrorKind.LeaseTtlTooLarge => ErrorKind.OutOfRange,
        ErrorKind.IdentityMissing or ErrorKind.IdentityRefused or ErrorKind.WrongPassword => ErrorKind.Unauthenticated,
        ErrorKind.RightMissing => ErrorKind.PermissionDenied,
        ErrorKind.TableStaged or ErrorKind.TableNotStaged or ErrorKind.DraftExists or ErrorKind.KeyLeased => ErrorKind.FailedPrecondition,
        ErrorKind.OtherDeployment => ErrorKind.FailedPrecondition,
        ErrorKind.TablesTokenRefused => ErrorKind.Unauthenticated,
        ErrorKind.UnknownMethod => ErrorKind.Unimplemented,
        _ => Kind,
    };

    public static ServerError Invalid(string message) => new(ErrorKind.InvalidArgument, message);

    /// <summary>Go Regatta's clients might compare the message, so the name is in the metadata. A huge name is left out.</summary>
    public static ServerError TableNotFound(string name)
    {
        ServerError error = new(ErrorKind.TableNotFound, "table not found");
        return name.Length <= 2 * TableName.MaxLength ? error.With(ErrorDetails.TableKey, name) : error;
    }

    public static ServerError OtherRing(long revision) =>
        new(ErrorKind.Compacted,
            $"revision {revision} does not belong to this site's ring: in a staged table, each ring has its own revision numbers; "
            + "use a revision that you read at this site, or the latest one");

    public static ServerError RevisionDiscarded(long revision, HistoryBreak historyBreak)
    {
        if (historyBreak.Skips(revision))
        {
            return FailedPrecondition(
                $"a recovery has discarded or skipped revision {revision}: revisions jumped to {historyBreak.Revision}, "
                    + $"and the last one before the jump is {historyBreak.RevisionBeforeBreak}");
        }

        return FailedPrecondition(
            $"an earlier recovery (such as a restore or forced promotion) may have discarded revision {revision}; choose a time, or a "
                + $"revision from {historyBreak.EarlierBreakRevision} on");
    }

    public static ServerError FailedPrecondition(string message) => new(ErrorKind.FailedPrecondition, message);

    public static ServerError NotFound(string message) => new(ErrorKind.NotFound, message);

    public static ServerError Unavailable(string message) => new(ErrorKind.Unavailable, message);

    /// <summary>Converts a storage exception to the error for the client. Returns null for other exceptions.</summary>
    public static ServerError? FromStorageException(Exception exception) => exception switch
    {
        StorageCorruptionException or InvalidDataException => new ServerError(ErrorKind.DataLoss, exception.Message),
        StorageException => new ServerError(ErrorKind.Internal, exception.Message),
        _ => null,
    };

    public ServerError With(string name, string value) => this with { Metadata = Metadata.SetItem(name, value) };

    public ServerError With(string name, long value) => With(name, value.ToString(CultureInfo.InvariantCulture));

    /// <summary>Points to a line of the user's input file, such as a release plan. Line 0 leaves the error unchanged.</summary>
    public ServerError AtLine(uint line) =>
        line == 0 ? this : With("line", line).With("problem", Message) with { Message = $"line {line}: {Message}" };

    public ServerException ToException(WriteOutcome outcome = WriteOutcome.Unknown) => new(this, outcome);
}

/// <param name="outcome">Whether the call's write was applied, if that is known.</param>
internal sealed class ServerException(ServerError error, WriteOutcome outcome) : Exception(error.Message)
{
    public ServerException(ErrorKind kind, string message, WriteOutcome outcome = WriteOutcome.Unknown)
        : this(new ServerError(kind, message), outcome)
    {
    }

    public ServerError Error => error;

    public WriteOutcome Outcome => outcome;
}
