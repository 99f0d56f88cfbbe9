using System.Buffers;
using System.Buffers.Binary;
using System.IO.Pipelines;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Messages;
using Regatta.Protocol;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Calls;
using ReadResult = System.IO.Pipelines.ReadResult;

namespace Regatta.Api.Transport;

/// <summary>
/// Charges the memory of one API call to the budgets of its connection and its listening port. Each pending call is charged a fixed amount
/// (<see cref="Least"/>), plus the size of any message larger than that amount. This class also wraps the request body, to delay reading a
/// large request until memory is reserved for all of it.
/// </summary>
/// <remarks>Used by one thread at a time, except for <see cref="Held"/>, <see cref="Since"/> and <see cref="WaitsForOthers"/>.</remarks>
internal sealed class CallMemory(ClientConnection connection, HttpContext context, PipeReader body)
    : PipeReader, IRequestBodyPipeFeature, IReplyMemory
{
    /// <summary>
    /// The minimum number of bytes charged for a pending call. Messages up to this size cost nothing extra. In measurements, a call used 10
    /// KB.
    /// </summary>
    public const int Least = IReplyMemory.Small;

    // Each message is preceded by a compression flag and its length.
    private const int FrameHeader = 5;

    private long _request;
    private long _reply;
    private bool _hasLargeReply;
    private long _held;
    private long _since;
    private RequestBudget? _parsed;

    // Null once the caller is known to be no stranger.
    private Port? _unchecked;

    public RequestBudget Request => _parsed ??= new RequestBudget(this);

    /// <summary>The bytes that were reserved to receive the request.</summary>
    public long Received => Math.Max(Least, _request);

    /// <summary>The number of bytes currently charged to this call.</summary>
    public long Held => Volatile.Read(ref _held);

    /// <summary>The timestamp of the most recent update to the amount of memory charged to this call.</summary>
    public long Since => Volatile.Read(ref _since);

    /// <summary>Whether the call's connection has so few calls that it cannot be the cause of a memory shortage.</summary>
    public bool IsOneOfFew => connection.HasFewCalls;

    /// <summary>Whether the call is waiting for memory that other connections hold.</summary>
    public bool WaitsForOthers { get; set; }

    /// <summary>
    /// The call that this memory belongs to. It is stored here instead of in HttpContext.Features, because setting a feature invalidates
    /// ASP.NET Core's feature cache.
    /// </summary>
    public Call? Call { get; set; }

    PipeReader IRequestBodyPipeFeature.Reader => this;

    public static CallMemory Of(HttpContext context) => (CallMemory)context.Features[typeof(IRequestBodyPipeFeature)]!;

    /// <summary>Wraps a request handler so that the memory of its calls is tracked and limited.</summary>
    /// <param name="refuse">Sends the error response when there is no memory for a call.</param>
    public static RequestDelegate Counting(Port? port, RequestDelegate call, Func<HttpContext, RpcException, Task> refuse) =>
        context => CountAsync(port, context, call, static (http, serve) => serve(http), refuse);

    /// <summary>Runs one call and tracks its memory. Refuses the call if there is no memory for it.</summary>
    public static Task CountAsync<TState>(
        Port? port, HttpContext context, TState state, Func<HttpContext, TState, Task> call, Func<HttpContext, RpcException, Task> refuse)
    {
        // Use the indexer rather than Features.Get and Set: with Native AOT, those generic virtual methods cost a lookup on every call.
        var connection = (ClientConnection)context.Features[typeof(ClientConnection)]!;
        connection.MarkUsed();
        if (connection.IsAborted || (connection.All.IsFull && !connection.HasFewCalls))
            return refuse(context, connection.All.Full());
        CallMemory memory = new(connection, context, context.Request.BodyReader) { _unchecked = port };
        context.Features[typeof(IRequestBodyPipeFeature)] = memory;
        bool isStranger = connection.All.Held > connection.All.Limits.StrangerBytes
            && port?.Strangers?.IsStranger(new GrpcCall(port, new DirectCall(context))) == true;
        Task done = call(context, state);
        if (done.IsCompletedSuccessfully && memory._held == 0)
        {
            memory._parsed?.Close();
            return done;
        }

        return isStranger ? connection.All.Strangers.TrackAsync(context, memory.FinishAsync(done)) : memory.FinishAsync(done);
    }

    public static CallMemory Of(ServerCallContext context) => Of(HttpCall.Of(context));

    /// <summary>
    /// Returns a message's size in bytes, or 0 if the message is small enough to be covered by the fixed charge for each call.
    /// </summary>
    public static long LargeSize<T>(T message) => message switch
    {
        IMessage known => known.CalculateSize() + ((known as IHasEncodedFields)?.EncodedFields.Length ?? 0),
        IPlainReply plain => plain.Bytes,
        _ => 0,
    } is > Least and var bytes ? bytes : 0;

    /// <summary>
    /// Reserves memory for a reply or a stream message until the client has received it. Returns false if there is not enough memory.
    /// </summary>
    public bool TryTakeReply(long bytes)
    {
        connection.All.Heap?.Poll();
        long more = bytes - _reply;
        if (more > 0 && !connection.TryTake(connection.Replies, more))
            return false;
        CountReply(Math.Max(0, more));
        return true;
    }

    /// <summary>
    /// Reserves memory for a reply, waiting if too little is free. If the call's existing reservation is too small, it is released before
    /// the wait, so that waiting calls cannot deadlock. The caller must not keep the reply in memory during the wait.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public async ValueTask TakeReplyAsync(long bytes, CancellationToken cancellationToken)
    {
        if (bytes <= _reply)
            return;
        TrimReply(0);
        await connection.TakeAsync(this, connection.Replies, bytes, cancellationToken);
        CountReply(bytes);
    }

    /// <summary>
    /// Whether other calls on this connection are waiting for reply memory. If so, a large read should not start yet: there would be no
    /// memory for its result, so it would have to be repeated.
    /// </summary>
    public bool HasReplyQueue => connection.Replies.IsWaitedFor;

    public long MaxReplyBytes => connection.All.Limits.Bytes / 4 * 3;

    public ClientConnection Connection => connection;

    public LargeReads.OfConnection Reads => connection.Reads;

    /// <summary>
    /// Runs a potentially large read through <see cref="LargeReads"/>, which limits how many run at once. If calls on this connection are
    /// already waiting for reply memory, the read joins that queue instead, and runs once it has reserved memory.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public async Task<T> ReadInTurnAsync<T>(Func<Task<T>> read, CancellationToken cancellationToken)
    {
        Task<T>? started = null;
        if (!HasReplyQueue)
            await connection.All.LargeReads.Turns.RunAsync(Start, isLarge: true, cancellationToken);
        if (started is null)
            await TakeToReadAsync(cancellationToken);
        return await (started ?? read());

        bool Start(long _)
        {
            started = HasReplyQueue ? null : read();
            return true;
        }
    }

    /// <summary>
    /// Reserves a fixed amount of memory for a read whose reply size is not yet known. This limits the number of concurrent reads on a
    /// connection, and blocks new reads while the client is not consuming its replies.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public ValueTask TakeToReadAsync(CancellationToken cancellationToken) =>
        TakeReplyAsync(connection.All.Limits.Bytes / ClientConnection.Share / 4, cancellationToken);

    /// <summary>Shrinks the reply's memory reservation to at most <paramref name="needed"/> bytes.</summary>
    public void TrimReply(long needed)
    {
        long bytes = _reply - needed;
        if (bytes <= 0)
            return;
        connection.Replies.Release(bytes);
        connection.All.Release(bytes);
        Count(-bytes);
        _reply = needed;
    }

    /// <summary>
    /// Reserves memory for a write's reply, even if that exceeds the limit, because the write has already been applied. But if the port is
    /// far over its limit, a reply that is larger than its reservation waits.
    /// </summary>
    /// <exception cref="ServerException">No memory became free, so the reply must be dropped.</exception>
    public async ValueTask TakeFinalReplyAsync(long bytes)
    {
        long more = Math.Max(0, bytes - _reply);
        long awaited = more > Least && connection.All.IsFull ? Math.Min(more, MaxReplyBytes) : 0;
        try
        {
            if (awaited > 0)
                await connection.All.TakeAsync(this, awaited, kept: more, context.RequestAborted);
        }
        catch (RpcException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"the call succeeded, but the node has no memory for its reply of {bytes} bytes; do not repeat a write",
                WriteOutcome.Applied);
        }

        connection.All.Take(more - awaited);
        Count(more);
        _hasLargeReply = true;
    }

    /// <summary>Authenticates the caller, before more than a small request is received, decompressed or parsed.</summary>
    /// <exception cref="RpcException">The caller is a stranger.</exception>
    public void RefuseStranger()
    {
        if (_unchecked is not { Strangers: { } strangers } port)
            return;
        try
        {
            strangers.AuthorizeLargeRequest(Call ?? new GrpcCall(port, new DirectCall(context)));
            _unchecked = null;
        }
        catch (ServerException e)
        {
            throw new RpcException(port.StatusOf(e.Error), e.Error.ToRpcException().Trailers);
        }
    }

    /// <summary>Sends a large stream message, first reserving memory for it unless the call has already reserved enough.</summary>
    /// <exception cref="RpcException">
    /// RESOURCE_EXHAUSTED if the memory budget that all calls on this port share stays exhausted.
    /// </exception>
    public async Task SendAsync(long bytes, ByteString shared, Func<Task> send)
    {
        connection.All.Heap?.Poll();
        if (bytes <= _reply)
        {
            // The client has taken the previous message, so the call has not stalled.
            Count(0);
            await send();
            return;
        }

        long more = bytes - _reply;
        await connection.All.TakeAsync(this, more, kept: bytes, shared, context.RequestAborted);
        Count(more);
        try
        {
            await send();
        }
        finally
        {
            Count(-more);
            connection.All.Release(more);
        }
    }

    public override ValueTask<ReadResult> ReadAsync(CancellationToken cancellationToken = default)
    {
        ValueTask<ReadResult> read = body.ReadAsync(cancellationToken);
        if (!read.IsCompletedSuccessfully)
            return ReceiveAsync(read);
        ReadResult result = read.Result;
        return IsCounted(result) ? new ValueTask<ReadResult>(result) : ReceiveAsync(new ValueTask<ReadResult>(result));
    }

    public override bool TryRead(out ReadResult result) => body.TryRead(out result);

    public override void AdvanceTo(SequencePosition consumed) => body.AdvanceTo(consumed);

    public override void AdvanceTo(SequencePosition consumed, SequencePosition examined) => body.AdvanceTo(consumed, examined);

    public override void CancelPendingRead() => body.CancelPendingRead();

    public override void Complete(Exception? exception = null) => body.Complete(exception);

    /// <summary>
    /// Returns how many bytes to reserve for the request message at the start of the buffer, normally its declared size. If the message
    /// exceeds the request size limit, only the bytes received so far count, because the gRPC library rejects it immediately.
    /// </summary>
    private long SizeOf(in ReadOnlySequence<byte> received)
    {
        // A request that does not use HTTP/2 is not gRPC, so its body has no frame header and is read whole.
        if (!HttpProtocol.IsHttp2(context.Request.Protocol))
            return context.Request.ContentLength ?? received.Length;
        Span<byte> header = stackalloc byte[FrameHeader];
        received.Slice(0, FrameHeader).CopyTo(header);
        long size = FrameHeader + (long)BinaryPrimitives.ReadUInt32BigEndian(header[1..]);
        return size > connection.All.Limits.RequestBytes ? received.Length : Math.Max(size, received.Length);
    }

    private bool IsCounted(in ReadResult read) => read.Buffer.Length <= Received;

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    private async ValueTask<ReadResult> ReceiveAsync(ValueTask<ReadResult> read)
    {
        ReadResult result = await read;
        if (IsCounted(result))
            return result;
        long bytes = SizeOf(result.Buffer) - _request;
        try
        {
            RefuseStranger();
            if (!connection.TryTake(connection.Requests, bytes))
            {
                // A chunked body reserves memory as it grows. If several waited while they held a part, none could finish.
                if (_request > 0 && !HttpProtocol.IsHttp2(context.Request.Protocol))
                    throw connection.All.Full();
                await connection.TakeRequestAsync(this, bytes, context.RequestAborted);
            }
        }
        catch
        {
            // Complete the current read, or the web server cannot discard the rest of the request body.
            body.AdvanceTo(result.Buffer.End);
            throw;
        }

        _request += bytes;
        Count(bytes);
        return result;
    }

    /// <summary>
    /// Counts a pending call's fixed overhead against the memory limit, waits for the call to end, and then releases all its memory.
    /// </summary>
    private async Task FinishAsync(Task call)
    {
        connection.All.Take(Least);
        Count(Least);
        connection.Add(this);
        try
        {
            await call;
            // The gRPC library returns as soon as it has encoded the reply, which can still be in a buffer. Wait for the flush, so that the
            // reply counts against the memory budget until the client takes it.
            if (_hasLargeReply)
                await context.Response.BodyWriter.FlushAsync(context.RequestAborted);
        }
        catch (InvalidOperationException) when (call.IsCompletedSuccessfully)
        {
            // The deadline passed and the gRPC library has already completed the response, so there is nothing to flush.
        }
        catch (OperationCanceledException) when (context.RequestAborted.IsCancellationRequested)
        {
            // The client has disconnected, so the reply was discarded.
        }
        finally
        {
            connection.Remove(this);
            _parsed?.Close();
            connection.All.Release(_held);
            if (_request > 0)
                connection.Requests.Release(_request);
            if (_reply > 0)
                connection.Replies.Release(_reply);
        }
    }

    private void CountReply(long bytes)
    {
        _reply += bytes;
        _hasLargeReply = true;
        Count(bytes);
    }

    /// <summary>Records memory that was reserved at the port for this call.</summary>
    public void Count(long bytes)
    {
        Volatile.Write(ref _since, connection.All.Now);
        Interlocked.Add(ref _held, bytes);
    }
}
