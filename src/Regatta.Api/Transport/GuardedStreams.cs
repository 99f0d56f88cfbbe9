using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// The replies of a call. After the call has ended, the library's writer throws <see cref="InvalidOperationException"/>; this converts it
/// to a cancellation.
/// </summary>
internal sealed class GuardedWriter<T>(IServerStreamWriter<T> inner, ServerCallContext context) : IServerStreamWriter<T>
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
            long bytes = CallMemory.LargeSize(message);
            if (bytes == 0)
                await inner.WriteAsync(message, cancellationToken);
            else
                await CallMemory.Of(context).SendAsync(bytes, () => inner.WriteAsync(message, cancellationToken));
        }
        catch (InvalidOperationException e) when (CallEnd.HasEnded(context))
        {
            throw new OperationCanceledException(e.Message, e, context.CancellationToken);
        }
    }
}

/// <summary>
/// The requests of a call, like <see cref="GuardedWriter{T}"/> for its replies. A frame that is no valid message ends the call with
/// INVALID_ARGUMENT.
/// </summary>
internal sealed class GuardedReader<T>(IAsyncStreamReader<T> inner, ServerCallContext context) : IAsyncStreamReader<T>
{
    public T Current => inner.Current;

    public async Task<bool> MoveNext(CancellationToken cancellationToken)
    {
        try
        {
            return await inner.MoveNext(cancellationToken);
        }
        catch (Exception e) when (MalformedFrames.StatusOf(e) is { } status)
        {
            throw new RpcException(status);
        }
        catch (InvalidOperationException e) when (CallEnd.HasEnded(context))
        {
            throw new OperationCanceledException(e.Message, e, context.CancellationToken);
        }
    }
}
