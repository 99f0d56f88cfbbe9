using System.Diagnostics;
using Google.Protobuf;
using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Records one client call, including its retries at other nodes, as one trace span and one duration measurement. Created only if a
/// telemetry listener is attached.
/// </summary>
internal sealed class CallTelemetry : Interceptor, IDisposable
{
    private readonly long _began = Stopwatch.GetTimestamp();
    private TagList _tags = new() { { "db.system.name", "regatta" } };
    private Uri? _node;
    private Activity? _span;
    private bool _hasBegun;

    /// <summary>Starts recording a call. Returns null if no telemetry listener is attached.</summary>
    public static CallTelemetry? Begin() =>
        ClientTelemetry.Duration.Enabled || ClientTelemetry.Source.HasListeners() ? new CallTelemetry() : null;

    /// <summary>Returns an invoker that sends the next attempt to the given node and traces it.</summary>
    public CallInvoker Through(ChannelRoute node)
    {
        _node = node.Address;
        return node.Invoker.Intercept(this);
    }

    public override AsyncUnaryCall<TResponse> AsyncUnaryCall<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context,
        AsyncUnaryCallContinuation<TRequest, TResponse> continuation) =>
        continuation(request, Traced(request, context));

    public override AsyncServerStreamingCall<TResponse> AsyncServerStreamingCall<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context,
        AsyncServerStreamingCallContinuation<TRequest, TResponse> continuation) =>
        continuation(request, Traced(request, context));

    /// <summary>Adds a span event that says that a node failed and the client is moving to the next one.</summary>
    public void NoteFailover(ChannelRoute from, RpcException why) =>
        _span?.AddEvent(new ActivityEvent("failover", tags: new ActivityTagsCollection(ClientTelemetry.FailedNode(from, why))));

    /// <summary>Awaits one step of the call, and records the error if it fails.</summary>
    public async Task<T> NoteAsync<T>(Task<T> part)
    {
        try
        {
            return await part;
        }
        catch (Exception e)
        {
            Fail(e);
            throw;
        }
    }

    /// <summary>Awaits the whole call, records any error like <see cref="NoteAsync"/>, and ends the span.</summary>
    public async Task<T> EndAsync<T>(Task<T> call)
    {
        using (this)
            return await NoteAsync(call);
    }

    /// <summary>Ends the span and records the call's duration.</summary>
    public void Dispose()
    {
        if (_node is { } node)
        {
            // Tag the call with the last node that was tried.
            Add("server.address", node.IdnHost);
            Add("server.port", node.Port);
        }

        _span?.Dispose();
        ClientTelemetry.Duration.Record(Stopwatch.GetElapsedTime(_began).TotalSeconds, _tags);
    }

    /// <summary>
    /// Adds the trace context to an attempt's headers, so that the node's spans become children of this call's span. The first attempt
    /// starts the span.
    /// </summary>
    private ClientInterceptorContext<TRequest, TResponse> Traced<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context)
        where TRequest : class
        where TResponse : class
    {
        if (!_hasBegun)
            Begin($"{context.Method.ServiceName[(context.Method.ServiceName.LastIndexOf('.') + 1)..]}.{context.Method.Name}",
                TableOf(request));
        _hasBegun = true;
        if (_span is null)
            return context;
        // Send this span's ID explicitly. HttpClient would send the ID of its own span, which breaks the trace unless the application
        // collects HttpClient's spans too.
        Metadata headers = [.. context.Options.Headers ?? []];
        DistributedContextPropagator.Current.Inject(_span, headers, static (all, name, value) => ((Metadata)all!).Add(name, value));
        return new ClientInterceptorContext<TRequest, TResponse>(context.Method, context.Host, context.Options.WithHeaders(headers));
    }

    private void Begin(string operation, string? table)
    {
        _tags.Add("db.operation.name", operation);
        if (table is not null)
            _tags.Add("db.collection.name", table);
        // Pass the tags when starting the span, because that is when samplers decide whether to keep it.
        _span = ClientTelemetry.Source.StartActivity(
            table is null ? operation : $"{operation} {table}", ActivityKind.Client, parentContext: default, _tags);
    }

    private void Fail(Exception error)
    {
        string type = error switch
        {
            RegattaException refused => ClientTelemetry.StatusName(refused.Status),
            OperationCanceledException => ClientTelemetry.StatusName(StatusCode.Cancelled),
            _ => error.GetType().FullName!,
        };
        Add("error.type", type);
        if (error is RegattaException { Kind: var kind })
        {
            Add("db.response.status_code", type);
            Add("regatta.failure", kind.ToString());
        }

        _span?.SetStatus(ActivityStatusCode.Error, error.Message);
    }

    private void Add(string name, object value)
    {
        _tags.Add(name, value);
        _span?.SetTag(name, value);
    }

    /// <summary>The field <c>table</c> of a request, if it has one.</summary>
    private static string? TableOf(object request) =>
        (request as IMessage)?.Descriptor.FindFieldByName("table")?.Accessor.GetValue((IMessage)request) switch
        {
            ByteString { Length: > 0 } name => name.ToStringUtf8(),
            string { Length: > 0 } name => name,
            _ => null,
        };
}
