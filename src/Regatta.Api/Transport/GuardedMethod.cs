using System.Diagnostics;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Protocol.V1;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Middleware around the handler of one API method. It begins and ends the <see cref="GrpcCall"/>, records metrics and traces, reserves
/// memory for the reply, selects its compression, and maps errors to gRPC statuses.
/// </summary>
internal sealed class GuardedMethod(Port port, MethodStatistics statistics)
{
    public Task<TResponse> RunAsync<TRequest, TResponse>(
        UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        Task prepared = port.PrepareAsync(context);
        return prepared.IsCompleted && !CallSpans.AreWanted
            ? ServeAsync(handler, request, context)
            : TraceAsync(prepared, handler, request, context);
    }

    /// <summary>Serves a streaming call.</summary>
    public async Task RunAsync(Func<Task> handler, ServerCallContext context)
    {
        long started = statistics.Started();
        GrpcCall call = new(port, context);
        try
        {
            await port.PrepareAsync(context);
            Admit(call, context);
            if (ReplyEncoding.InKind(context) is { } encoding)
                await ReplyEncoding.UseAsync(encoding, context);
            await handler();
            await call.EndAsync(error: null);
            Succeeded(call, started);
        }
        catch (Exception e)
        {
            throw await FailedAsync(e, call, context, started);
        }
    }

    /// <summary>Whether the request only reads, so that its handler can safely run again.</summary>
    private static bool IsRead(object request) =>
        request is RangeRequest or Protocol.Etcd.RangeRequest or IPlainRequest { IsRead: true }
        || (request is TxnRequest txn && V1Requests.IsReadOnly(txn));

    /// <summary>Whether the request is one of etcd's other reads, which can run again if their reply does not fit.</summary>
    private static bool IsEtcdRead(object request) => request switch
    {
        Protocol.Etcd.TxnRequest txn => txn.Success.Concat(txn.Failure).All(static operation => operation.RequestRange is not null),
        Protocol.V1Ext.EtcdCall forwarded => forwarded.Range is not null || (forwarded.Txn is { } txn && IsEtcdRead(txn)),
        _ => false,
    };

    // Binds the handler to its arguments. The lambda is in a separate method so that its closure is allocated only when needed.
    private static Func<Task<TResponse>> Bind<TRequest, TResponse>(
        UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class => () => handler(request, context);

    private async Task<TResponse> TraceAsync<TRequest, TResponse>(
        Task prepared, UnaryServerMethod<TRequest, TResponse> handler, TRequest request, ServerCallContext context)
        where TRequest : class
        where TResponse : class
    {
        using Activity? span = CallSpans.Start(request, context);
        try
        {
            await prepared;
            TResponse reply = await ServeAsync(handler, request, context);
            CallSpans.End(span, reply, error: null);
            return reply;
        }
        catch (RpcException e)
        {
            CallSpans.End(span, reply: null, e);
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
        long started = statistics.Started();
        GrpcCall call = new(port, context);
        Task<TResponse> reply;
        try
        {
            Admit(call, context);
            if (IsRead(request) && (call.Memory.HasReplyQueue || call.Memory.Reads.Begin()))
                return FinishAsync(pending: null, handler, request, call, context, started);
            reply = handler(request, context);
        }
        catch (Exception e)
        {
            reply = Task.FromException<TResponse>(e);
        }

        if (!reply.IsCompletedSuccessfully || call.Audit is not null || ReplyEncoding.InKind(context) is not null
            || CallMemory.LargeSize(reply.GetAwaiter().GetResult()) > 0)
            return FinishAsync(reply, handler, request, call, context, started);
        Succeeded(call, started);
        return reply;
    }

    /// <summary>The slow path of a unary call: awaits the handler, reserves memory for the reply, and selects its compression.</summary>
    /// <param name="pending">
    /// The handler's task. Null if the handler has not started, because the call is a read that must first wait in a queue.
    /// </param>
    private async Task<TResponse> FinishAsync<TRequest, TResponse>(
        Task<TResponse>? pending, UnaryServerMethod<TRequest, TResponse> handler, TRequest request, GrpcCall call,
        ServerCallContext context,
        long started)
        where TRequest : class
        where TResponse : class
    {
        try
        {
            TResponse? reply = await (pending ?? call.Memory.ReadInTurnAsync(Bind(handler, request, context), context.CancellationToken));
            await call.EndAsync(error: null);
            long bytes = CallMemory.LargeSize(reply);
            call.Memory.TrimReply(bytes);
            call.Memory.Reads.NoteReply(bytes);
            if (bytes > 0 && !IsRead(request) && (bytes > call.Memory.MaxReplyBytes || !IsEtcdRead(request)))
            {
                await call.Memory.TakeFinalReplyAsync(bytes);
            }
            else if (bytes > 0 && !call.Memory.TryTakeReply(bytes))
            {
                // There is not enough memory for this reply. Discard it so that it uses no memory while we wait, and run the read again
                // once the memory is reserved.
                (pending, reply) = (null, null);
                await call.Memory.TakeReplyAsync(bytes, context.CancellationToken);
                context.ResponseTrailers.Clear();
                reply = await handler(request, context);
            }

            if (ReplyEncoding.InKind(context) is { } encoding)
                await ReplyEncoding.UseAsync(encoding, context);
            Succeeded(call, started);
            return reply;
        }
        catch (Exception e)
        {
            throw await FailedAsync(e, call, context, started);
        }
    }

    private void Admit(GrpcCall call, ServerCallContext context)
    {
        port.Admit?.Invoke(call);
        if (port.IsForSites)
            SiteVersions.Admit(call.Method, HttpCall.Of(context).Request.Headers[FormatVersionHeader.Name]);
    }

    private void Succeeded(GrpcCall call, long started)
    {
        call.AddSessionTrailer();
        statistics.Handled(StatusCode.OK, started);
    }

    private async Task<RpcException> FailedAsync(Exception exception, GrpcCall call, ServerCallContext context, long started)
    {
        ServerException failure = port.Guard.Translate(exception, context);
        await call.EndAsync(failure.Error);
        call.AddSessionTrailer();
        Status status = port.StatusOf(failure.Error);
        statistics.Handled(status.StatusCode, started);
        // UNAVAILABLE from Regatta means that the call had no effect, even for a write. A proxy's UNAVAILABLE promises no such thing, so
        // add a trailer that lets clients tell the two apart.
        Metadata trailers = WriteOutcomes.Trailers(status.StatusCode == StatusCode.Unavailable ? WriteOutcome.NotApplied : failure.Outcome);
        if (!port.HasEtcdRules)
            trailers.Add(V1Errors.DetailsOf(failure.Error));
        return new RpcException(status, trailers);
    }
}
