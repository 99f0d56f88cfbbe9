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
    private readonly long _startedAt = Stopwatch.GetTimestamp();
    private TagList _tags = new() { { "db.system.name", "regatta" } };
    private Uri? _nodeAddress;
    private Activity? _span;
    private bool _hasStarted;

    /// <summary>Starts recording a call. Returns null if no telemetry listener is attached.</summary>
    public static CallTelemetry? Begin() =>
        ClientTelemetry.CallDuration.Enabled || ClientTelemetry.Source.HasListeners() ? new CallTelemetry() : null;

    /// <summary>Returns an invoker that sends the next attempt to the given node and traces it.</summary>
    public CallInvoker GetInvoker(ChannelRoute node)
    {
        _nodeAddress = node.Address;
        return node.Invoker.Intercept(this);
    }

    public override AsyncUnaryCall<TResponse> AsyncUnaryCall<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context,
        AsyncUnaryCallContinuation<TRequest, TResponse> continuation) =>
        continuation(request, WithTraceContext(request, context));

    public override AsyncServerStreamingCall<TResponse> AsyncServerStreamingCall<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context,
        AsyncServerStreamingCallContinuation<TRequest, TResponse> continuation) =>
        continuation(request, WithTraceContext(request, context));

    /// <summary>Adds a span event that says that a node failed and the client is moving to the next one.</summary>
    public void RecordFailover(ChannelRoute from, RpcException cause) =>
        _span?.AddEvent(new ActivityEvent("failover", tags: new ActivityTagsCollection(ClientTelemetry.GetFailoverTags(from, cause))));

    /// <summary>Awaits one step of the call, and records the error if it fails.</summary>
    public async Task<T> AwaitAndRecordErrorAsync<T>(Task<T> step)
    {
        try
        {
            return await step.ConfigureAwait(false);
        }
        catch (Exception e)
        {
            RecordError(e);
            throw;
        }
    }

    /// <summary>Awaits the whole call, records any error like <see cref="AwaitAndRecordErrorAsync"/>, and ends the span.</summary>
    public async Task<T> AwaitAndEndSpanAsync<T>(Task<T> call)
    {
        using (this)
            return await AwaitAndRecordErrorAsync(call).ConfigureAwait(false);
    }

    /// <summary>Ends the span and records the call's duration.</summary>
    public void Dispose()
    {
        if (_nodeAddress is { } node)
        {
            // Tag the call with the last node that was tried.
            AddTag("server.address", node.IdnHost);
            AddTag("server.port", node.Port);
        }

        _span?.Dispose();
        ClientTelemetry.CallDuration.Record(Stopwatch.GetElapsedTime(_startedAt).TotalSeconds, _tags);
    }

    /// <summary>
    /// Adds the trace context to an attempt's headers, so that the node's spans become children of this call's span. The first attempt
    /// starts the span.
    /// </summary>
    private ClientInterceptorContext<TRequest, TResponse> WithTraceContext<TRequest, TResponse>(
        TRequest request, ClientInterceptorContext<TRequest, TResponse> context)
        where TRequest : class
        where TResponse : class
    {
        if (!_hasStarted)
            StartSpan($"{context.Method.ServiceName[(context.Method.ServiceName.LastIndexOf('.') + 1)..]}.{context.Method.Name}",
                GetTableName(request));
        _hasStarted = true;
        if (_span is null)
            return context;
        // Send this span's ID explicitly. HttpClient would send the ID of its own span, which breaks the trace unless the application
        // collects HttpClient's spans too.
        Metadata headers = [.. context.Options.Headers ?? []];
        DistributedContextPropagator.Current.Inject(_span, headers, static (carrier, name, value) => ((Metadata)carrier!).Add(name, value));
        return new ClientInterceptorContext<TRequest, TResponse>(context.Method, context.Host, context.Options.WithHeaders(headers));
    }

    private void StartSpan(string operation, string? table)
    {
        _tags.Add("db.operation.name", operation);
        if (table is not null)
            _tags.Add("db.collection.name", table);
        // Pass the tags when starting the span, because that is when samplers decide whether to keep it.
        _span = ClientTelemetry.Source.StartActivity(
            table is null ? operation : $"{operation} {table}", ActivityKind.Client, parentContext: default, _tags);
    }

    private void RecordError(Exception error)
    {
        string type = error switch
        {
            RegattaException failure => ClientTelemetry.GetStatusName(failure.Status),
            OperationCanceledException => ClientTelemetry.GetStatusName(StatusCode.Cancelled),
            _ => error.GetType().FullName!,
        };
        AddTag("error.type", type);
        if (error is RegattaException { Kind: var kind })
        {
            AddTag("db.response.status_code", type);
            AddTag("regatta.failure", kind.ToString());
        }

        _span?.SetStatus(ActivityStatusCode.Error, error.Message);
    }

    private void AddTag(string name, object value)
    {
        _tags.Add(name, value);
        _span?.SetTag(name, value);
    }

    /// <summary>The field <c>table</c> of a request, if it has one.</summary>
    private static string? GetTableName(object request) =>
        (request as IMessage)?.Descriptor.FindFieldByName("table")?.Accessor.GetValue((IMessage)request) switch
        {
            ByteString { Length: > 0 } name => name.ToStringUtf8(),
            string { Length: > 0 } name => name,
            _ => null,
        };
}
