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
/// (<see cref="MinChargeBytes"/>), unless it is one of its connection's first, plus the size of any message larger than that amount. This
/// class also wraps the request body, to delay reading a large request until memory is reserved for all of it.
/// </summary>
/// <remarks>
/// Used by one thread at a time, except for <see cref="ReservedBytes"/>, <see cref="ReservationChangedAt"/> and
/// <see cref="IsWaitingForMemory"/>.
/// </remarks>
internal sealed class CallMemoryTracker(ClientConnection connection, HttpContext context, PipeReader body)
    : PipeReader, IRequestBodyPipeFeature, IReplyMemoryBudget
{
    /// <summary>
    /// The minimum number of bytes charged for a pending call. Messages up to this size cost nothing extra. In measurements, a call used 10
    /// KB.
    /// </summary>
    public const int MinChargeBytes = IReplyMemoryBudget.MaxUnreservedBytes;

    // Each message is preceded by a compression flag and its length.
    private const int FrameHeaderBytes = 5;

    private long _reservedRequestBytes;
    private long _reservedReplyBytes;
    private bool _hasLargeReply;
    private long _reservedBytes;
    private long _reservationChangedAt;
    private RequestExpansionBudget? _requestBudget;

    // Null once the caller is known to be no stranger.
    private PortCallPolicy? _unauthenticatedPort;

    public RequestExpansionBudget ParseBudget => _requestBudget ??= new RequestExpansionBudget(this);

    public long ReservedRequestBytes => Math.Max(MinChargeBytes, _reservedRequestBytes);

    public long ReservedBytes => Volatile.Read(ref _reservedBytes);

    public long ReservationChangedAt => Volatile.Read(ref _reservationChangedAt);

    /// <summary>Whether the call's connection has so few calls that it cannot be the cause of a memory shortage.</summary>
    public bool ConnectionHasFewCalls => connection.HasFewCalls;

    /// <summary>Whether the call is waiting for memory that other connections hold.</summary>
    public bool IsWaitingForMemory { get; set; }

    /// <summary>
    /// The call that this memory belongs to. It is stored here instead of in HttpContext.Features, because setting a feature invalidates
    /// ASP.NET Core's feature cache.
    /// </summary>
    public IncomingGrpcCall? Call { get; set; }

    PipeReader IRequestBodyPipeFeature.Reader => this;

    public static CallMemoryTracker Of(HttpContext context) => (CallMemoryTracker)context.Features[typeof(IRequestBodyPipeFeature)]!;

    /// <param name="refuse">Sends the error response when there is no memory for a call.</param>
    public static RequestDelegate WithTracking(PortCallPolicy? port, RequestDelegate call, Func<HttpContext, RpcException, Task> refuse) =>
        context => TrackAsync(port, context, call, static (http, serve) => serve(http), refuse);

    /// <summary>Refuses the call if there is no memory for it.</summary>
    public static Task TrackAsync<TState>(
        PortCallPolicy? port, HttpContext context, TState state, Func<HttpContext, TState, Task> call,
        Func<HttpContext, RpcException, Task> refuse)
    {
        // Use the indexer rather than Features.Get and Set: with Native AOT, those generic virtual methods cost a lookup on every call.
        var connection = (ClientConnection)context.Features[typeof(ClientConnection)]!;
        connection.MarkUsed();
        if (connection.IsAborted || !HasRoomForCall(connection, context))
            return refuse(context, connection.Owner.MemoryExhaustedError());
        CallMemoryTracker memory = new(connection, context, context.Request.BodyReader) { _unauthenticatedPort = port };
        context.Features[typeof(IRequestBodyPipeFeature)] = memory;
        bool isUnauthenticated = connection.Owner.ReservedBytes > connection.Owner.Limits.MaxUnauthenticatedBytes
            && port?.AuthenticationCheck?.IsUnauthenticated(new IncomingGrpcCall(port, new RawGrpcCallContext(context))) == true;
        connection.OnCallStarting();
        try
        {
            Task callTask = call(context, state);
            if (callTask.IsCompletedSuccessfully && memory._reservedBytes == 0)
            {
                memory._requestBudget?.Close();
                return callTask;
            }

            if (isUnauthenticated)
                return connection.Owner.UnauthenticatedLimiter.TrackAsync(context, memory.AwaitAndReleaseAsync(callTask));
            return memory.AwaitAndReleaseAsync(callTask);
        }
        finally
        {
            connection.OnCallStarted();
        }
    }

    public static CallMemoryTracker Of(ServerCallContext context) => Of(HttpCallContext.GetHttpContextOf(context));

    /// <summary>
    /// Returns a message's size in bytes, or 0 if the message is small enough to be covered by the fixed charge for each call.
    /// </summary>
    public static long GetSizeIfLarge<T>(T message) => GetSize(message) is > MinChargeBytes and var bytes ? bytes : 0;

    public static long GetSize<T>(T message) => message switch
    {
        IMessage protobuf => protobuf.CalculateSize() + ((protobuf as IHasEncodedFields)?.EncodedFields.Length ?? 0),
        INonProtobufReply plain => plain.EstimatedBodyBytes,
        _ => 0,
    };

    /// <summary>
    /// Reserves memory for a reply or a stream message until the client has received it. Returns false if there is not enough memory.
    /// </summary>
    public bool TryReserve(long bytes)
    {
        connection.Owner.Heap?.TryCheckHeap();
        long extraBytes = bytes - _reservedReplyBytes;
        if (extraBytes > 0 && !connection.TryReserve(connection.ReplyMemory, extraBytes))
            return false;
        AddReplyBytes(Math.Max(0, extraBytes));
        return true;
    }

    /// <summary>
    /// Reserves memory for a reply, waiting if too little is free. If the call's existing reservation is too small, it is released before
    /// the wait, so that waiting calls cannot deadlock. The caller must not keep the reply in memory during the wait.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public async ValueTask ReserveAsync(long bytes, CancellationToken cancellationToken)
    {
        if (bytes <= _reservedReplyBytes)
            return;
        TrimReservation(0);
        CallStage stage = Call?.Stage ?? default;
        Call?.BeginStage(CallStage.Memory);
        await connection.ReserveAsync(this, connection.ReplyMemory, bytes, cancellationToken);
        Call?.BeginStage(stage);
        AddReplyBytes(bytes);
    }

    /// <summary>
    /// Whether other calls on this connection are waiting for reply memory. If so, a large read should not start yet: there would be no
    /// memory for its result, so it would have to be repeated.
    /// </summary>
    public bool HasReplyMemoryWaiters => connection.ReplyMemory.HasWaiters;

    public long MaxReplyBytes => connection.Owner.Limits.MaxTotalCallMemoryBytes / 4 * 3;

    public ClientConnection Connection => connection;

    public LargeReadLimiter.LargeReadPredictor ReadPredictor => connection.ReadPredictor;

    /// <summary>
    /// Runs a potentially large read through <see cref="LargeReadLimiter"/>, which limits how many run at once. If calls on this connection
    /// are already waiting for reply memory, the read joins that queue instead, and runs once it has reserved memory.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public async Task<T> RunLargeReadAsync<T>(Func<Task<T>> read, CancellationToken cancellationToken)
    {
        Task<T>? readTask = null;
        if (!HasReplyMemoryWaiters)
            await connection.Owner.LargeReads.Scheduler.RunAsync(Start, isLarge: true, cancellationToken);
        if (readTask is null)
            await ReserveForReadAsync(cancellationToken);
        return await (readTask ?? read());

        bool Start(long _)
        {
            readTask = HasReplyMemoryWaiters ? null : read();
            return true;
        }
    }

    /// <summary>
    /// Reserves a fixed amount of memory for a read whose reply size is not yet known. This limits the number of concurrent reads on a
    /// connection, and blocks new reads while the client is not consuming its replies.
    /// </summary>
    /// <exception cref="RpcException">RESOURCE_EXHAUSTED if other connections hold all of the port's memory.</exception>
    public ValueTask ReserveForReadAsync(CancellationToken cancellationToken) =>
        ReserveAsync(connection.Owner.Limits.MaxTotalCallMemoryBytes / ClientConnection.PortMemoryShareDivisor / 4, cancellationToken);

    public void TrimReservation(long neededBytes)
    {
        long bytes = _reservedReplyBytes - neededBytes;
        if (bytes <= 0)
            return;
        connection.ReplyMemory.Release(bytes);
        connection.Owner.Release(bytes);
        AddReservedBytes(-bytes);
        _reservedReplyBytes = neededBytes;
    }

    /// <summary>
    /// Reserves memory for a write's reply, even if that exceeds the limit, because the write has already been applied. But if the port is
    /// far over its limit, a reply that is larger than its reservation waits.
    /// </summary>
    /// <exception cref="ServerException">No memory became free, so the reply must be dropped.</exception>
    public async ValueTask ReserveWriteReplyAsync(long bytes)
    {
        long extraBytes = Math.Max(0, bytes - _reservedReplyBytes);
        long waitBytes = extraBytes > MinChargeBytes && connection.Owner.IsMemoryExhausted ? Math.Min(extraBytes, MaxReplyBytes) : 0;
        try
        {
            if (waitBytes > 0)
            {
                Call?.BeginStage(CallStage.Memory);
                await connection.Owner.ReserveAsync(this, waitBytes, retainedBytes: extraBytes, context.RequestAborted);
            }
        }
        catch (RpcException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"the call succeeded, but the node has no memory for its reply of {bytes} bytes; do not repeat a write",
                WriteOutcome.Applied);
        }

        connection.Owner.ForceReserve(extraBytes - waitBytes);
        AddReservedBytes(extraBytes);
        _hasLargeReply = true;
    }

    /// <summary>Authenticates the caller, before more than a small request is received, decompressed or parsed.</summary>
    /// <exception cref="RpcException">The caller is a stranger, or there is no room for its connection.</exception>
    public void RequireAuthentication()
    {
        if (_unauthenticatedPort is not { AuthenticationCheck: { } authenticator } port)
            return;
        try
        {
            IncomingGrpcCall call = Call ?? new IncomingGrpcCall(port, new RawGrpcCallContext(context));
            authenticator.AuthorizeLargeRequest(call);
            // A large request can take long to arrive, and an unadmitted connection could be displaced meanwhile.
            call.AdmitConnection(isStream: false);
            _unauthenticatedPort = null;
        }
        catch (ServerException e)
        {
            throw new RpcException(port.ErrorToStatus(e.Error), e.Error.ToRpcException().Trailers);
        }
    }

    /// <summary>Sends a large stream message, first reserving memory for it unless the call has already reserved enough.</summary>
    /// <exception cref="RpcException">
    /// RESOURCE_EXHAUSTED if the memory budget that all calls on this port share stays exhausted.
    /// </exception>
    public async Task ReserveAndSendAsync(long bytes, ByteString sharedPart, Func<Task> send)
    {
        connection.Owner.Heap?.TryCheckHeap();
        if (bytes <= _reservedReplyBytes)
        {
            // The client has taken the previous message, so the call has not stalled.
            AddReservedBytes(0);
            await send();
            return;
        }

        long extraBytes = bytes - _reservedReplyBytes;
        await connection.Owner.ReserveAsync(this, extraBytes, retainedBytes: bytes, sharedPart, context.RequestAborted);
        AddReservedBytes(extraBytes);
        try
        {
            await send();
        }
        finally
        {
            AddReservedBytes(-extraBytes);
            connection.Owner.Release(extraBytes);
        }
    }

    public override ValueTask<ReadResult> ReadAsync(CancellationToken cancellationToken = default)
    {
        ValueTask<ReadResult> read = body.ReadAsync(cancellationToken);
        if (!read.IsCompletedSuccessfully)
            return ReceiveAsync(read);
        ReadResult result = read.Result;
        return FitsReservation(result) ? new ValueTask<ReadResult>(result) : ReceiveAsync(new ValueTask<ReadResult>(result));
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
    private long GetRequestReservationBytes(in ReadOnlySequence<byte> received)
    {
        // A request that does not use HTTP/2 is not gRPC, so its body has no frame header and is read whole.
        if (!HttpProtocol.IsHttp2(context.Request.Protocol))
            return context.Request.ContentLength ?? received.Length;
        Span<byte> header = stackalloc byte[FrameHeaderBytes];
        received.Slice(0, FrameHeaderBytes).CopyTo(header);
        long size = FrameHeaderBytes + (long)BinaryPrimitives.ReadUInt32BigEndian(header[1..]);
        return size > connection.Owner.Limits.MaxRequestBytes ? received.Length : Math.Max(size, received.Length);
    }

    private static bool HasRoomForCall(ClientConnection connection, HttpContext context)
    {
        ClientConnections port = connection.Owner;
        if (!port.IsMemoryExhausted || connection.HasFewCalls)
            return true;
        // Only renewals of leases may use the last part, so that overload ends no lease. A flood of them stops there, too.
        return IsRenewal(context.Request) && port.ReservedBytes <= port.Limits.MaxTotalCallMemoryBytes / 4 * 7;
    }

    private static bool IsRenewal(HttpRequest request) => request.Path.Value switch
    {
        "/regatta.v1ext.Leases/Renew" or "/etcdserverpb.Lease/LeaseKeepAlive" => true,
        "/regatta.v1ext.Etcd/Call" => request.Headers.ContainsKey(ForwardedCallHeaders.RenewalHeader),
        _ => false,
    };

    private bool FitsReservation(in ReadResult read) => read.Buffer.Length <= ReservedRequestBytes;

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
    private async ValueTask<ReadResult> ReceiveAsync(ValueTask<ReadResult> read)
    {
        ReadResult result = await read;
        if (FitsReservation(result))
            return result;
        long bytes = GetRequestReservationBytes(result.Buffer) - _reservedRequestBytes;
        try
        {
            RequireAuthentication();
            if (!connection.TryReserve(connection.RequestMemory, bytes))
            {
                // A chunked body reserves memory as it grows. If several waited while they held a part, none could finish.
                if (_reservedRequestBytes > 0 && !HttpProtocol.IsHttp2(context.Request.Protocol))
                    throw connection.Owner.MemoryExhaustedError();
                await connection.ReserveRequestAsync(this, bytes, context.RequestAborted);
            }
        }
        catch
        {
            // Complete the current read, or the web server cannot discard the rest of the request body.
            body.AdvanceTo(result.Buffer.End);
            throw;
        }

        _reservedRequestBytes += bytes;
        AddReservedBytes(bytes);
        return result;
    }

    /// <summary>
    /// Counts a pending call's fixed overhead against the memory limit, waits for the call to end, and then releases all its memory.
    /// </summary>
    private async Task AwaitAndReleaseAsync(Task call)
    {
        bool isCovered = connection.Add(this);
        if (!isCovered)
        {
            connection.Owner.ForceReserve(MinChargeBytes);
            AddReservedBytes(MinChargeBytes);
        }
        else if (ReservedBytes > 0)
        {
            connection.Owner.AddMemoryHolder(connection);
        }

        try
        {
            await call;
            // The gRPC library returns as soon as it has encoded the reply, which can still be in a buffer. Wait for the flush, so that the
            // reply counts against the memory budget until the client takes it. An error without a reply has its status in the headers,
            // which must end the stream, and so must not be flushed.
            if (_hasLargeReply && context.Response.Headers.GrpcStatus.Count == 0)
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
            connection.Remove(this, isCovered);
            _requestBudget?.Close();
            connection.Owner.Release(_reservedBytes);
            if (_reservedRequestBytes > 0)
                connection.RequestMemory.Release(_reservedRequestBytes);
            if (_reservedReplyBytes > 0)
                connection.ReplyMemory.Release(_reservedReplyBytes);
        }
    }

    private void AddReplyBytes(long bytes)
    {
        _reservedReplyBytes += bytes;
        _hasLargeReply = true;
        AddReservedBytes(bytes);
    }

    public void AddReservedBytes(long bytes)
    {
        Volatile.Write(ref _reservationChangedAt, connection.Owner.NowTimestamp);
        if (Interlocked.Add(ref _reservedBytes, bytes) > 0)
            connection.Owner.AddMemoryHolder(connection);
    }
}
