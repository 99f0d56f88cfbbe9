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
/// <param name="needsName">
/// True to reject anonymous calls. Set when the gRPC client port requires a client certificate. This HTTP port does not ask for
/// certificates, so its callers must present a token instead.
/// </param>
/// <param name="maxRequestBytes">The maximum size of a request, measured in its protobuf encoding.</param>
internal sealed class JsonApi(Port port, IJsonProtocol protocol, Authorizer access, bool needsName, long maxRequestBytes, TimeProvider time)
    : ServiceBinderBase, IServicePort
{
    /// <summary>The maximum number of requests in the body of one streaming call.</summary>
    private const int MostRequests = 10_000;

    /// <summary>The parser quotes its input in errors. They are cut to this length.</summary>
    private const int MaxErrorLength = 500;

    /// <summary>The only method that is always open to anonymous callers, who need it to get a token.</summary>
    private const string SignInMethod = "/regatta.v1ext.Access/GetSignIn";

    private readonly Dictionary<string, RequestDelegate> _methods = new(StringComparer.Ordinal);

    /// <inheritdoc/>
    public void Add(Action<ServiceBinderBase> bind) => bind(new UntypedBinder(this));

    public bool Serves(string path) => _methods.ContainsKey(path);

    public Task ServeAsync(HttpContext http) => _methods.TryGetValue(http.Request.Path.Value ?? "", out RequestDelegate? call)
        ? call(http)
        : protocol.RefuseAsync(http, new ServerError(
            ErrorKind.UnknownMethod, $"unknown method {http.Request.Path}; use a path such as {protocol.ExamplePath}").ToRpcException());

    public override void AddMethod<TRequest, TResponse>(Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        Add(method, async (http, call) =>
        {
            try
            {
                await AdmitAsync(call);
                TRequest request = Parse(method.RequestMarshaller, RequestsOf(http), await HttpBodies.ReadAsync(http));
                TResponse reply = await guarded.RunAsync(handler!, request, call);
                await protocol.AnswerAsync(http, (IMessage)reply, call.ResponseTrailers);
            }
            catch (RpcException e)
            {
                await protocol.RefuseAsync(http, e);
            }
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        AddStream(method, (sent, replies, call) =>
        {
            TRequest request = sent.Length == 1
                ? sent[0]
                : throw ServerError.Invalid(
                    $"the HTTP body has {sent.Length} request messages, but {method.FullName} takes exactly one").ToRpcException();
            return guarded.RunAsync(() => handler!(request, new GuardedWriter<TResponse>(replies, call), call), call);
        });
    }

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        AddStream(method, (sent, replies, call) =>
            guarded.RunAsync(async () => await replies.WriteAsync(await handler!(new SentRequests<TRequest>(sent), call)), call));
    }

    /// <summary>
    /// Registers a bidirectional streaming method. HTTP/1.1 is not full duplex, so a call reads all of its requests before it sends any
    /// reply.
    /// </summary>
    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler)
    {
        GuardedMethod guarded = port.Method(method);
        AddStream(method, (sent, replies, call) =>
            guarded.RunAsync(() => handler!(new SentRequests<TRequest>(sent), new GuardedWriter<TResponse>(replies, call), call), call));
    }

    private JsonRequests RequestsOf(HttpContext http) => new(protocol.Parser, CallMemory.Of(http).Request);

    private void AddStream<TRequest, TResponse>(
        Method<TRequest, TResponse> method, Func<TRequest[], IServerStreamWriter<TResponse>, ServerCallContext, Task> serve)
        where TRequest : class
        where TResponse : class => Add(method, async (http, call) =>
        {
            try
            {
                await AdmitAsync(call);
                IEnumerable<ReadOnlyMemory<byte>> texts = protocol.Split(await HttpBodies.ReadAsync(http)).Take(MostRequests + 1);
                JsonRequests requests = RequestsOf(http);
                TRequest[] sent = [.. texts.Select(json => Parse(method.RequestMarshaller, requests, json))];
                if (sent.Length > MostRequests)
                    throw ServerError.Invalid(
                        $"the HTTP body has too many messages; send at most {MostRequests} per call").ToRpcException();
                await serve(sent, new Replies<TResponse>(http, protocol), call);
                await protocol.EndAsync(http, error: null, call.ResponseTrailers);
            }
            catch (RpcException e) when (!http.RequestAborted.IsCancellationRequested)
            {
                await protocol.EndAsync(http, e, e.Trailers);
            }
            catch (RpcException)
            {
                // The client has disconnected, so the error cannot be sent.
            }
        });

    private void Add(IMethod method, Func<HttpContext, JsonCall, Task> serve)
    {
        RequestDelegate call = CallMemory.Counting(
            port,
            http => protocol.Objection(http, isStream: method.Type != MethodType.Unary) is { } objection
                ? protocol.RefuseAsync(http, objection.ToRpcException())
                : serve(http, new JsonCall(http, method.FullName, time.GetUtcNow())),
            protocol.RefuseAsync);
        foreach (string path in protocol.PathsOf(method))
            _methods.Add(path, call);
    }

    private async Task AdmitAsync(JsonCall call)
    {
        await port.PrepareAsync(call);
        if (!needsName || call.Method == SignInMethod)
            return;
        if (HttpAdmission.Objection(access.CallerOf(new GrpcCall(port, call))) is { } objection)
            throw objection.ToRpcException();
    }

    /// <summary>Parses a JSON request into a protobuf message. Empty input is treated as <c>{}</c>.</summary>
    /// <exception cref="RpcException">
    /// INVALID_ARGUMENT if the JSON is not a valid message of this type. RESOURCE_EXHAUSTED if the message is too large.
    /// </exception>
    private T Parse<T>(Marshaller<T> marshaller, JsonRequests requests, ReadOnlyMemory<byte> json)
    {
        MessageDescriptor type =
            ((IMessage)marshaller.ContextualDeserializer(new ReceivedMessage(ReadOnlySequence<byte>.Empty))!).Descriptor;
        try
        {
            IMessage request = requests.Parse(json, type);
            return request.CalculateSize() <= maxRequestBytes
                ? (T)request
                : throw new ServerError(
                    ErrorKind.RequestTooLarge,
                    $"the request is larger than {maxRequestBytes} bytes (limits.max-request-bytes)").ToRpcException();
        }
        catch (Exception e) when (e is InvalidProtocolBufferException or InvalidJsonException or JsonException or FormatException)
        {
            string hint = e.GetBaseException() is FormatException ? "; fields of type bytes, such as keys and values, must be base64" : "";
            string why = string.Concat(JsonErrors.Describe(e).Take(MaxErrorLength));
            throw ServerError.Invalid($"the request body is not a valid {type.FullName}: {why}{hint}").ToRpcException();
        }
    }

    /// <summary>Presents requests that were already received in full as a gRPC request stream.</summary>
    private sealed class SentRequests<T>(T[] requests) : IAsyncStreamReader<T>
    {
        private int _next;

        public T Current => requests[_next - 1];

        public Task<bool> MoveNext(CancellationToken cancellationToken) => Task.FromResult(++_next <= requests.Length);
    }

    /// <summary>Presents the response's body as a gRPC reply stream. Used by one thread at a time.</summary>
    private sealed class Replies<T>(HttpContext http, IJsonProtocol protocol) : IServerStreamWriter<T>
    {
        public WriteOptions? WriteOptions { get; set; }

        public Task WriteAsync(T message) => WriteAsync(message, CancellationToken.None);

        public Task WriteAsync(T message, CancellationToken cancellationToken)
        {
            IMessage reply = (IMessage)message!;
            if (reply is IHasEncodedFields partly)
                reply.MergeFrom(partly.EncodedFields.Span);
            return protocol.SendAsync(http, reply, cancellationToken);
        }
    }
}
