using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Api.Messages;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Translates any exception of an API call to an error for the client. Data corruption is also logged for the operator. An unexpected
/// exception is a bug: it is logged and answered with INTERNAL, and the node keeps running.
/// </summary>
internal sealed partial class CallGuard(GrpcCallMetrics statistics, ILogger<CallGuard> logger)
{
    public GrpcCallMetrics Metrics => statistics;

    public ServerException Translate(Exception exception, ServerCallContext context)
    {
        switch (exception)
        {
            case ServerException serverException:
                return serverException;
            case RpcException rpcException:
                return V1Errors.FromRpcException(rpcException).ToException(WriteOutcomes.Of(rpcException));
            case var _ when ServerError.FromStorageException(exception) is { } storageError:
                if (storageError.Kind == ErrorKind.DataLoss)
                    LogDamage(exception, context.Method);
                else
                    LogUnreadable(exception, context.Method);
                return storageError.ToException();
            case OperationCanceledException or IOException when CallEndDetector.HasEnded(context):
                return new ServerException(ErrorKind.Cancelled, "the call was cancelled");
            case OperationCanceledException:
                return new ServerException(
                    ErrorKind.DeadlineExceeded,
                    "the deadline passed before the call finished; a write may have been applied, or may still be applied later, "
                        + "so check with a read before you retry");
            case TableClosedException:
                return ServerError.TableClosed.ToException();
            // During shutdown the HTTP port closes last, so its calls can reach components that are already disposed.
            case ObjectDisposedException:
                return ServerError.Stopping.ToException();
            default:
                LogBug(exception, context.Method);
                return new ServerException(ErrorKind.Internal, "internal error; the node's log has the details");
        }
    }

    [LoggerMessage(LogLevel.Critical, "{Method} failed because the table's data is damaged. See `regatta status` for its repair")]
    private partial void LogDamage(Exception e, string method);

    [LoggerMessage(LogLevel.Error, "{Method} could not read its table. Check the disk")]
    private partial void LogUnreadable(Exception e, string method);

    [LoggerMessage(LogLevel.Error, "{Method} failed with an internal error: please report this")]
    private partial void LogBug(Exception e, string method);
}
