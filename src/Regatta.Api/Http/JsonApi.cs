using System.Net;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>
/// Serves the client API as JSON over HTTP, for browsers and curl: <c>POST /SERVICE/METHOD</c>, using the Connect protocol
/// (connectrpc.com). Access rules, limits and metrics apply as they do to gRPC calls.
/// </summary>
/// <param name="needsName">
/// True if anonymous calls must be refused, because the gRPC port for clients requires a client certificate. This HTTP port asks for no
/// certificate by default, so its callers then need a token.
/// </param>
internal sealed class JsonApi(Port port, Authorizer access, bool needsName, TimeProvider time) : ServiceBinderBase, IServicePort
{
    private static readonly ServerError NoName = new(
        ErrorKind.Unauthenticated,
        "this port does not ask for your certificate: send a token, `authorization: Bearer TOKEN`; "
            + "`regatta access token create NAME` makes one");

    private static readonly ServerError Rebound = new(ErrorKind.PermissionDenied,
        "call this port as localhost, or by an IP address: a web page may have given its own name to this machine");

    private readonly Dictionary<string, RequestDelegate> _methods = new(StringComparer.Ordinal);

    /// <inheritdoc/>
    public void Add<TService>(Action<ServiceBinderBase> bind) => bind(this);

    public Task ServeAsync(HttpContext http)
    {
        if (IsRebound(http))
            return JsonReplies.RefuseAsync(http, Rebound.ToRpcException());
        return _methods.TryGetValue(http.Request.Path.Value ?? "", out RequestDelegate? call)
            ? call(http)
            : JsonReplies.RefuseAsync(http, new RpcException(
                new Status(StatusCode.Unimplemented, $"there is no method {http.Request.Path}; one is /regatta.v1.KV/Range")));
    }

    public override void AddMethod<TRequest, TResponse>(Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        JsonRequests<TRequest> requests = new();
        Add(method, JsonRequests.Single, async (http, call) =>
        {
            try
            {
                Admit(call);
                TRequest request = requests.Parse(await JsonRequests.ReadAsync(http));
                TResponse reply = await guarded.RunAsync(handler!, request, call);
                await JsonReplies.AnswerAsync(http, (IMessage)reply, call.ResponseTrailers);
            }
            catch (RpcException e)
            {
                await JsonReplies.RefuseAsync(http, e);
            }
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        JsonRequests<TRequest> requests = new();
        AddStream(method, requests, (sent, replies, call) =>
        {
            TRequest request = sent.Length == 1
                ? sent[0]
                : throw ServerError.Invalid($"{method.FullName} takes one request, not {sent.Length}").ToRpcException();
            return guarded.RunAsync(() => handler!(request, new GuardedWriter<TResponse>(replies, call), call), call);
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler) =>
        throw new NotSupportedException($"{method.FullName} streams requests; nothing of ours does");

    /// <summary>All requests come first, then the replies: HTTP/1.1 has no more.</summary>
    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        AddStream(method, new JsonRequests<TRequest>(), (sent, replies, call) =>
            guarded.RunAsync(() => handler!(new SentRequests<TRequest>(sent), new GuardedWriter<TResponse>(replies, call), call), call));
    }

    // A page of another site could have its own name resolved to this machine, and then call with the rights of a local user.
    private static bool IsRebound(HttpContext http) =>
        !http.Request.IsHttps && http.Connection.LocalIpAddress is { } local && IPAddress.IsLoopback(local)
            && !HostPort.IsLoopback(http.Request.Host.Host) && !IPAddress.TryParse(http.Request.Host.Host, out _);

    private void AddStream<TRequest, TResponse>(Method<TRequest, TResponse> method, JsonRequests<TRequest> requests,
        Func<TRequest[], IServerStreamWriter<TResponse>, ServerCallContext, Task> serve)
        where TRequest : class
        where TResponse : class => Add(method, JsonRequests.Stream, async (http, call) =>
        {
            JsonStream<TResponse> replies = new(http);
            try
            {
                Admit(call);
                TRequest[] sent = [.. (await JsonRequests.ReadStreamAsync(http)).Select(requests.Parse)];
                await serve(sent, replies, call);
                await replies.EndAsync(error: null, call.ResponseTrailers);
            }
            catch (RpcException e) when (!http.RequestAborted.IsCancellationRequested)
            {
                await replies.EndAsync(e, e.Trailers);
            }
            catch (RpcException)
            {
                // The client is gone.
            }
        });

    private void Add(IMethod method, string contentType, Func<HttpContext, JsonCall, Task> serve) =>
        _methods.Add(method.FullName, CallMemory.Counting(
            http => http.Request.ContentType?.Split(';')[0].Trim() == contentType
                ? serve(http, new JsonCall(http, method.FullName, time.GetUtcNow()))
                // Browsers ask before they send this type to another site, and are refused.
                : JsonReplies.RefuseAsync(http, ServerError.Invalid($"content-type must be {contentType}").ToRpcException()),
            JsonReplies.RefuseAsync));

    private void Admit(JsonCall call)
    {
        if (needsName && !access.CallerOf(new GrpcCall(port, call)).IsKnown)
            throw NoName.ToRpcException();
    }

    /// <summary>Presents requests that were already received in full as a gRPC request stream.</summary>
    private sealed class SentRequests<T>(T[] requests) : IAsyncStreamReader<T>
    {
        private int _next;

        public T Current => requests[_next - 1];

        public Task<bool> MoveNext(CancellationToken cancellationToken) => Task.FromResult(++_next <= requests.Length);
    }
}
