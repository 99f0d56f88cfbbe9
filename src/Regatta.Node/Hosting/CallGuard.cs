using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.Channels;
using Regatta.Storage;

namespace Regatta.Node;

/// <summary>
/// Converts every exception of a call to a status with a message. Damaged data is reported to client and operator. Anything unexpected is a
/// bug: it is logged and answered with INTERNAL, and the node goes on.
/// </summary>
internal sealed partial class CallGuard(CallStatistics statistics, ILogger<CallGuard> logger)
{
    public HotKeys Keys => statistics.Keys;

    public GuardedMethod Method(IMethod method) => new(this, statistics.Of(method));

    /// <summary>
    /// The call reads a closed store: the node stops, the table was deleted, or its store was replaced by a snapshot and the next call
    /// finds the new one.
    /// </summary>
    public static RpcException TableClosed() => new(new Status(StatusCode.Unavailable, "the table was closed while the call ran"));

    /// <summary>The status that an exception becomes.</summary>
    public RpcException Translate(Exception exception, ServerCallContext context)
    {
        switch (exception)
        {
            case RpcException status:
                return status;
            case StorageCorruptionException or InvalidDataException:
                LogDamage(exception, context.Method);
                return new RpcException(new Status(StatusCode.DataLoss, exception.Message));
            case StorageException:
                LogUnreadable(exception, context.Method);
                return new RpcException(new Status(StatusCode.Internal, exception.Message));
            case OperationCanceledException or IOException when CallEnd.HasEnded(context):
                return new RpcException(new Status(StatusCode.Cancelled, "the call was cancelled"));
            case OperationCanceledException:
                // Whatever it waited for, its time was over.
                return new RpcException(new Status(StatusCode.DeadlineExceeded, "the deadline passed before the call was complete; what it was to write may have been written, now or later"), WriteOutcomes.Trailers(WriteOutcome.Unknown));
            case ObjectDisposedException:
                return TableClosed();
            default:
                LogBug(exception, context.Method);
                return new RpcException(new Status(StatusCode.Internal, "internal error; the node's log has the details"));
        }
    }

    [LoggerMessage(LogLevel.Critical, "{Method} failed because the table's data is damaged. Restore the table from another node or from a backup")]
    private partial void LogDamage(Exception e, string method);

    [LoggerMessage(LogLevel.Error, "{Method} could not read its table. Check the disk")]
    private partial void LogUnreadable(Exception e, string method);

    [LoggerMessage(LogLevel.Error, "{Method} failed with an internal error: please report this")]
    private partial void LogBug(Exception e, string method);
}
