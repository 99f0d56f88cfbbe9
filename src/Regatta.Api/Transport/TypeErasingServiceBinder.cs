using System.Diagnostics.CodeAnalysis;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>Registers every gRPC method with <c>object</c> as its request and reply type, to speed up startup under Native AOT.</summary>
/// <remarks>
/// <c>AddMethod</c> is a generic virtual method, so the types that it uses are built at run time for each pair of message types. With the
/// real message types, this took half of a node's startup time and used memory that was never freed.
/// </remarks>
internal sealed class TypeErasingServiceBinder(ServiceBinderBase inner) : ServiceBinderBase
{
    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler) =>
        inner.AddMethod(EraseTypes(method), (object request, ServerCallContext call) =>
            ReplyAsync(handler!((TRequest)request, call), ResultOf<TResponse>));

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler) =>
        inner.AddMethod(EraseTypes(method), (object request, IServerStreamWriter<object> replies, ServerCallContext call) =>
            handler!((TRequest)request, new CastingStreamWriter<TResponse>(replies), call));

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler) =>
        inner.AddMethod(EraseTypes(method), (IAsyncStreamReader<object> requests, ServerCallContext call) =>
            ReplyAsync(handler!(new CastingStreamReader<TRequest>(requests), call), ResultOf<TResponse>));

    public override void AddMethod<TRequest, TResponse>(
        Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler) =>
        inner.AddMethod(
            EraseTypes(method),
            (IAsyncStreamReader<object> requests, IServerStreamWriter<object> replies, ServerCallContext call) =>
                handler!(new CastingStreamReader<TRequest>(requests), new CastingStreamWriter<TResponse>(replies), call));

    private static Method<object, object> EraseTypes<TRequest, TResponse>(Method<TRequest, TResponse> method)
        where TRequest : class
        where TResponse : class =>
        new(method.Type, method.ServiceName, method.Name, EraseTypes(method.RequestMarshaller), EraseTypes(method.ResponseMarshaller));

    private static Marshaller<object> EraseTypes<T>(Marshaller<T> typed)
        where T : class => new((message, context) => typed.ContextualSerializer((T)message, context), typed.ContextualDeserializer);

    [SuppressMessage("Usage", "VSTHRD002", Justification = "The task has completed.")]
    private static object ResultOf<T>(Task task) => ((Task<T>)task).GetAwaiter().GetResult()!;

    // Deliberately not generic: each instantiation of an async state machine would create many more types at run time.
    private static async Task<object> ReplyAsync(Task reply, Func<Task, object> resultOf)
    {
        await reply;
        return resultOf(reply);
    }

    private sealed class CastingStreamReader<T>(IAsyncStreamReader<object> requests) : IAsyncStreamReader<T>
    {
        public T Current => (T)requests.Current;

        public Task<bool> MoveNext(CancellationToken cancellationToken) => requests.MoveNext(cancellationToken);
    }

    private sealed class CastingStreamWriter<T>(IServerStreamWriter<object> replies) : IServerStreamWriter<T>
    {
        public WriteOptions? WriteOptions
        {
            get => replies.WriteOptions;
            set => replies.WriteOptions = value;
        }

        public Task WriteAsync(T message) => replies.WriteAsync(message!);

        public Task WriteAsync(T message, CancellationToken cancellationToken) => replies.WriteAsync(message!, cancellationToken);
    }
}
