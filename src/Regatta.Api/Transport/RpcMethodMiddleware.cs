using System.Diagnostics;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Middleware around the handler of one API method. It begins and ends the <see cref="IncomingGrpcCall"/>, records metrics and traces,
/// reserves memory for the reply, selects its compression, and maps errors to gRPC statuses.
/// </summary>
internal sealed class RpcMethodMiddleware(PortCallPolicy port, GrpcMethodMetrics statistics)
{
    public Task<TResponse> RunAsync<TRequest, TResponse>(
        UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        Task prepareTask = port.RefreshSigningKeysAsync(context);
        if (prepareTask.IsCompleted && !CallTracing.IsEnabled)
            return ServeAsync(handler, request, context);
        return TraceAsync(prepareTask, handler, request, context);
    }

    public async Task RunAsync(Func<Task> handler, ServerCallContext context)
    {
        statistics.RecordStarted();
        IncomingGrpcCall call = new(port, context);
        try
        {
            await port.RefreshSigningKeysAsync(context);
            call.BeginStream();
            Admit(call, context, isStream: true);
            port.RenewableStreams?.Add(call);
            if (ReplyCompression.Negotiate(context) is { } encoding)
                await ReplyCompression.SetEncodingAsync(encoding, context);
            await handler();
            await call.WriteAuditEntryAsync(error: null);
            OnSuccess(call, request: null, reply: null);
        }
        catch (Exception e)
        {
            throw await OnFailureAsync(e, call, context, request: null);
        }
        finally
        {
            port.RenewableStreams?.Remove(call);
        }
    }

    /// <summary>The handler of a read can safely run again.</summary>
    private static bool IsRead(object request) =>
        request is RangeRequest or Protocol.Etcd.RangeRequest or INonProtobufRequest { IsRead: true }
        || (request is TxnRequest txn && V1RequestMapper.IsReadOnly(txn));

    /// <summary>Whether the request is one of etcd's other reads, which can run again if their reply does not fit.</summary>
    private static bool IsEtcdRead(object request) => request switch
    {
        Protocol.Etcd.TxnRequest txn => txn.Success.Concat(txn.Failure).All(static operation => operation.RequestRange is not null),
        Protocol.V1Ext.EtcdCall forwarded => forwarded.Range is not null || (forwarded.Txn is { } txn && IsEtcdRead(txn)),
        _ => false,
    };

    // Binds the handler to its arguments. The lambda is in a separate method so that its closure is allocated only when needed.
    private static Func<Task<TResponse>> BindHandlerArguments<TRequest, TResponse>(
        UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class => () => handler(request, context);

    private async Task<TResponse> TraceAsync<TRequest, TResponse>(
        Task prepareTask, UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        using Activity? span = CallTracing.Start(request, context);
        try
        {
            await prepareTask;
            TResponse reply = await ServeAsync(handler, request, context);
            CallTracing.End(span, reply, error: null);
            return reply;
        }
        catch (RpcException e)
        {
            CallTracing.End(span, reply: null, e);
            throw;
        }
    }

    // Serves a unary call. This method is deliberately not async: most reads complete synchronously, and then need no extra task or state
    // machine.
    private Task<TResponse> ServeAsync<TRequest, TResponse>(
        UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        statistics.RecordStarted();
        IncomingGrpcCall call = new(port, context);
        Task<TResponse> reply;
        try
        {
            Admit(call, context, isStream: false);
            if (IsRead(request) && (call.ReplyMemory.HasReplyMemoryWaiters || call.ReplyMemory.ReadPredictor.RecordReadAndPredictLarge()))
                return CompleteUnaryAsync(replyTask: null, handler, request, call, context);
            reply = handler(request, context);
        }
        catch (Exception e)
        {
            reply = Task.FromException<TResponse>(e);
        }

        if (!reply.IsCompletedSuccessfully || call.AuditCallback is not null || ReplyCompression.Negotiate(context) is not null
            || CallMemoryTracker.GetSizeIfLarge(reply.GetAwaiter().GetResult()) > 0)
            return CompleteUnaryAsync(reply, handler, request, call, context);
        OnSuccess(call, request, reply.GetAwaiter().GetResult());
        return reply;
    }

    /// <summary>The slow path of a unary call: awaits the handler, reserves memory for the reply, and selects its compression.</summary>
    /// <param name="replyTask">
    /// The handler's task. Null if the handler has not started, because the call is a read that must first wait in a queue.
    /// </param>
    private async Task<TResponse> CompleteUnaryAsync<TRequest, TResponse>(
        Task<TResponse>? replyTask, UnaryServerMethod<TRequest, TResponse> handler, TRequest request, IncomingGrpcCall call,
        ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        try
        {
            TResponse? reply = await (replyTask
                ?? call.ReplyMemory.RunLargeReadAsync(BindHandlerArguments(handler, request, context), context.CancellationToken));
            await call.WriteAuditEntryAsync(error: null);
            long bytes = CallMemoryTracker.GetSizeIfLarge(reply);
            call.ReplyMemory.TrimReservation(bytes);
            call.ReplyMemory.ReadPredictor.RecordReply(bytes);
            if (bytes > 0 && !IsRead(request) && (bytes > call.ReplyMemory.MaxReplyBytes || !IsEtcdRead(request)))
            {
                await call.ReplyMemory.ReserveWriteReplyAsync(bytes);
            }
            else if (bytes > 0 && !call.ReplyMemory.TryReserve(bytes))
            {
                // There is not enough memory for this reply. Discard it so that it uses no memory while we wait, and run the read again
                // once the memory is reserved.
                (replyTask, reply) = (null, null);
                await call.ReplyMemory.ReserveAsync(bytes, context.CancellationToken);
                context.ResponseTrailers.Clear();
                reply = await handler(request, context);
            }

            if (ReplyCompression.Negotiate(context) is { } encoding)
                await ReplyCompression.SetEncodingAsync(encoding, context);
            OnSuccess(call, request, reply);
            return reply;
        }
        catch (Exception e)
        {
            throw await OnFailureAsync(e, call, context, request);
        }
    }

    private void Admit(IncomingGrpcCall call, ServerCallContext context, bool isStream)
    {
        call.RecordRequest();
        port.AdmissionCheck?.Invoke(call);
        call.AdmitConnection(isStream);
        if (port.IsReplicationPort)
            SiteWireVersionCheck.ThrowIfIncompatible(
                call.MethodName, HttpCallContext.GetHttpContextOf(context).Request.Headers[FormatVersionHeaderHandler.HeaderName]);
    }

    private void OnSuccess(IncomingGrpcCall call, object? request, object? reply)
    {
        call.AddSessionTrailer();
        RecordEnd(call, request, reply, StatusCode.OK);
    }

    /// <param name="request">Null for a stream, whose client decides how long it takes.</param>
    private void RecordEnd(IncomingGrpcCall call, object? request, object? reply, StatusCode status)
    {
        TimeSpan elapsed = call.Elapsed;
        statistics.RecordHandled(status, elapsed);
        if (elapsed >= SlowRequestLog.Threshold && request is not null)
            port.SlowRequests?.Record(call, request, reply, status, elapsed);
    }

    private async Task<RpcException> OnFailureAsync(Exception exception, IncomingGrpcCall call, ServerCallContext context, object? request)
    {
        ServerException failure = port.ExceptionTranslator.Translate(exception, context);
        await call.WriteAuditEntryAsync(failure.Error);
        call.AddSessionTrailer();
        Status status = port.ErrorToStatus(failure.Error);
        RecordEnd(call, request, reply: null, status.StatusCode);
        // UNAVAILABLE from Regatta means that the call had no effect, even for a write. A proxy's UNAVAILABLE promises no such thing, so
        // add a trailer that lets clients tell the two apart.
        Metadata trailers = WriteOutcomes.Trailers(status.StatusCode == StatusCode.Unavailable ? WriteOutcome.NotApplied : failure.Outcome);
        if (!port.UsesEtcdSemantics)
            trailers.Add(V1Errors.DetailsOf(failure.Error));
        return new RpcException(status, trailers);
    }
}
