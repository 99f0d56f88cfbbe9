using System.Buffers;
using System.Text.Json;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol;
using Regatta.Protocol.Parsing;
using Regatta.Server;
using Regatta.Server.Access;

namespace Regatta.Api.Http;

/// <summary>
/// Serves gRPC services as JSON over HTTP, for browsers, curl and clients without gRPC. Access rules, limits and metrics apply as they do
/// to gRPC calls.
/// </summary>
/// <param name="requiresAuth">
/// True to reject anonymous calls. Set when the gRPC client port requires a client certificate. This HTTP port does not ask for
/// certificates, so its callers must present a token instead.
/// </param>
/// <param name="maxRequestBytes">The maximum size of a request, measured in its protobuf encoding.</param>
internal sealed class GrpcJsonGateway(
    PortCallPolicy port, IJsonGatewayProtocol protocol, Authorizer access, bool requiresAuth, long maxRequestBytes, TimeProvider time)
    : ServiceBinderBase, IGrpcServiceRegistry
{
    private const int MaxRequestsPerStream = 10_000;

    /// <summary>The parser quotes its input in errors. They are cut to this length.</summary>
    private const int MaxErrorLength = 500;

    /// <summary>The only method that is always open to anonymous callers, who need it to get a token.</summary>
    private const string AnonymousSignInMethod = "/regatta.v1ext.Access/GetSignIn";

    private readonly Dictionary<string, RequestDelegate> _handlersByPath = new(StringComparer.Ordinal);

    /// <inheritdoc/>
    public void Add(Action<ServiceBinderBase> bind) => bind(new TypeErasingServiceBinder(this));

    public bool HandlesPath(string path) => _handlersByPath.ContainsKey(path);

    public Task ServeAsync(HttpContext http)
    {
        if (_handlersByPath.TryGetValue(http.Request.Path.Value ?? "", out RequestDelegate? call))
            return call(http);
        return protocol.SendErrorAsync(http, new ServerError(
            ErrorKind.UnknownMethod, $"unknown method {http.Request.Path}; use a path such as {protocol.ExamplePath}").ToRpcException());
    }

    public override void AddMethod<TRequest, TResponse>(Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
    {
        RpcMethodMiddleware guarded = port.CreateMiddleware(method);
        Add(method, async (http, call) =>
        {
            try
            {
                await AdmitAsync(call);
                TRequest request = Parse(method.RequestMarshaller, CreateParser(http), await HttpBodies.ReadAsync(http));
                TResponse reply = await guarded.RunAsync(handler!, request, call);
                await protocol.SendResponseAsync(http, (IMessage)reply, call.ResponseTrailers);
            }
            catch (RpcException e)
            {
                await protocol.SendErrorAsync(http, e);
            }
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler)
    {
        RpcMethodMiddleware guarded = port.CreateMiddleware(method);
        AddStreamingMethod(method, (messages, replies, call) =>
        {
            if (messages.Length != 1)
            {
                throw ServerError.Invalid(
                    $"the HTTP body has {messages.Length} request messages, but {method.FullName} takes exactly one").ToRpcException();
            }

            TRequest request = messages[0];
            return guarded.RunAsync(() => handler!(request, new MemoryReservingStreamWriter<TResponse>(replies, call), call), call);
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler)
    {
        RpcMethodMiddleware guarded = port.CreateMiddleware(method);
        AddStreamingMethod(method, (messages, replies, call) =>
            guarded.RunAsync(
                async () => await replies.WriteAsync(await handler!(new BufferedRequestStream<TRequest>(messages, call), call)), call));
    }

    /// <summary>
    /// Registers a bidirectional streaming method. HTTP/1.1 is not full duplex, so a call reads all of its requests before it sends any
    /// reply.
    /// </summary>
    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler)
    {
        RpcMethodMiddleware guarded = port.CreateMiddleware(method);
        AddStreamingMethod(method, (messages, replies, call) =>
            guarded.RunAsync(() => handler!(
                new BufferedRequestStream<TRequest>(messages, call), new MemoryReservingStreamWriter<TResponse>(replies, call), call),
                call));
    }

    private JsonRequestParser CreateParser(HttpContext http) => new(protocol.Parser, CallMemoryTracker.Of(http).ParseBudget);

    private void AddStreamingMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, Func<TRequest[], IServerStreamWriter<TResponse>, ServerCallContext, Task> serve)
        where TRequest : class
        where TResponse : class => Add(method, async (http, call) =>
        {
            try
            {
                await AdmitAsync(call);
                IEnumerable<ReadOnlyMemory<byte>> texts =
                    protocol.SplitRequests(await HttpBodies.ReadAsync(http)).Take(MaxRequestsPerStream + 1);
                JsonRequestParser parser = CreateParser(http);
                TRequest[] messages = [.. texts.Select(json => Parse(method.RequestMarshaller, parser, json))];
                if (messages.Length > MaxRequestsPerStream)
                    throw ServerError.Invalid(
                        $"the HTTP body has too many messages; send at most {MaxRequestsPerStream} per call").ToRpcException();
                await serve(messages, new ReplyStream<TResponse>(http, protocol), call);
                await protocol.EndStreamAsync(http, error: null, call.ResponseTrailers);
            }
            catch (RpcException e) when (!http.RequestAborted.IsCancellationRequested)
            {
                await protocol.EndStreamAsync(http, e, e.Trailers);
            }
            catch (RpcException)
            {
                // The client has disconnected, so the error cannot be sent.
            }
        });

    private void Add(IMethod method, Func<HttpContext, JsonCallContext, Task> serve)
    {
        RequestDelegate call = CallMemoryTracker.WithTracking(
            port,
            http => protocol.ValidateHeaders(http, isStream: method.Type != MethodType.Unary) is { } error
                ? protocol.SendErrorAsync(http, error.ToRpcException())
                : serve(http, new JsonCallContext(http, method.FullName, time.GetUtcNow())),
            protocol.SendErrorAsync);
        foreach (string path in protocol.PathsOf(method))
            _handlersByPath.Add(path, call);
    }

    private async Task AdmitAsync(JsonCallContext call)
    {
        await port.RefreshSigningKeysAsync(call);
        if (!requiresAuth)
            return;
        ServerError? refusal = HttpAuthenticationCheck.CheckAuthenticated(access.GetCaller(new IncomingGrpcCall(port, call)));
        if (refusal is null)
            return;
        if (call.Method != AnonymousSignInMethod)
            throw refusal.ToRpcException();
        call.MayOnlySignIn = true;
    }

    /// <summary>Empty input is treated as <c>{}</c>.</summary>
    /// <exception cref="RpcException">
    /// INVALID_ARGUMENT if the JSON is not a valid message of this type. RESOURCE_EXHAUSTED if the message is too large.
    /// </exception>
    private T Parse<T>(Marshaller<T> marshaller, JsonRequestParser parser, ReadOnlyMemory<byte> json)
    {
        MessageDescriptor type =
            ((IMessage)marshaller.ContextualDeserializer(new BytesDeserializationContext(ReadOnlySequence<byte>.Empty))!).Descriptor;
        try
        {
            IMessage request = parser.Parse(json, type);
            if (request.CalculateSize() <= maxRequestBytes)
                return (T)request;
            throw new ServerError(
                ErrorKind.RequestTooLarge,
                $"the request is larger than {maxRequestBytes} bytes (limits.max-request-bytes)").ToRpcException();
        }
        catch (Exception e)
            when (e is InvalidProtocolBufferException or InvalidJsonException or JsonException or FormatException or InvalidDataException)
        {
            string hint = e.GetBaseException() is FormatException ? "; fields of type bytes, such as keys and values, must be base64" : "";
            string reason = string.Concat(JsonErrorFormatter.Describe(e).Take(MaxErrorLength));
            throw ServerError.Invalid($"the request body is not a valid {type.FullName}: {reason}{hint}").ToRpcException();
        }
    }

    private sealed class BufferedRequestStream<T>(T[] requests, ServerCallContext context) : IAsyncStreamReader<T>
    {
        private readonly IncomingGrpcCall _call = IncomingGrpcCall.Of(context);
        private int _nextIndex;

        public T Current => requests[_nextIndex - 1];

        public Task<bool> MoveNext(CancellationToken cancellationToken)
        {
            bool hasMessage = ++_nextIndex <= requests.Length;
            if (hasMessage)
                _call.RecordRequest();
            return Task.FromResult(hasMessage);
        }
    }

    /// <summary>Used by one thread at a time.</summary>
    private sealed class ReplyStream<T>(HttpContext http, IJsonGatewayProtocol protocol) : IServerStreamWriter<T>
    {
        public WriteOptions? WriteOptions { get; set; }

        public Task WriteAsync(T message) => WriteAsync(message, CancellationToken.None);

        public Task WriteAsync(T message, CancellationToken cancellationToken)
        {
            IMessage reply = (IMessage)message!;
            if (reply is IHasEncodedFields encodedReply)
                reply.MergeFrom(encodedReply.EncodedFields.Span);
            return protocol.SendStreamReplyAsync(http, reply, cancellationToken);
        }
    }
}
