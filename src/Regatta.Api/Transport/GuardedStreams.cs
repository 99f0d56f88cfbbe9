using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Protocol.Replication;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Wraps the reply stream of a call to reserve memory for large messages. A write after the call has ended is reported as a cancellation,
/// instead of the gRPC library's <see cref="InvalidOperationException"/>.
/// </summary>
internal sealed class MemoryReservingStreamWriter<T>(IServerStreamWriter<T> inner, ServerCallContext context) : IServerStreamWriter<T>
{
    public WriteOptions? WriteOptions
    {
        get => inner.WriteOptions;
        set => inner.WriteOptions = value;
    }

    public Task WriteAsync(T message) => WriteAsync(message, CancellationToken.None);

    public async Task WriteAsync(T message, CancellationToken cancellationToken)
    {
        try
        {
            long bytes = CallMemoryTracker.GetSizeIfLarge(message);
            if (bytes == 0)
                await inner.WriteAsync(message, cancellationToken);
            else
                await CallMemoryTracker.Of(context)
                    .ReserveAndSendAsync(bytes, GetSharedPayload(message), () => inner.WriteAsync(message, cancellationToken));
        }
        catch (InvalidOperationException e) when (CallEndDetector.HasEnded(context))
        {
            throw new OperationCanceledException(e.Message, e, context.CancellationToken);
        }
    }

    // Follower sites share their batches of changes, so hundreds of them can wait with the same one. A large batch ends its message.
    private static ByteString GetSharedPayload(T message) =>
        message is FollowResponse { Updates: [.., var last] } ? last.Commands : ByteString.Empty;
}

/// <summary>
/// Wraps the request stream of a call. A malformed frame ends the call with INVALID_ARGUMENT; reading after the call has ended is reported
/// as a cancellation. Each message counts as a request of its client.
/// </summary>
internal sealed class ErrorMappingStreamReader<T>(IAsyncStreamReader<T> inner, ServerCallContext context) : IAsyncStreamReader<T>
{
    private readonly IncomingGrpcCall _call = IncomingGrpcCall.Of(context);

    public T Current => inner.Current;

    public async Task<bool> MoveNext(CancellationToken cancellationToken)
    {
        try
        {
            bool hasMessage = await inner.MoveNext(cancellationToken);
            if (hasMessage)
                _call.RecordRequest();
            return hasMessage;
        }
        catch (Exception e) when (GrpcLibraryErrors.Translate(e) is { } error)
        {
            throw error.ToRpcException();
        }
        catch (IOException)
        {
            // The client reset the stream. Report the cancellation here, because the call's token might not be cancelled yet.
            throw new ServerException(ErrorKind.Cancelled, "the client has closed the stream");
        }
        catch (InvalidOperationException e) when (CallEndDetector.HasEnded(context))
        {
            throw new OperationCanceledException(e.Message, e, context.CancellationToken);
        }
    }
}
