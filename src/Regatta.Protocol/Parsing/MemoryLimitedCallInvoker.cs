using System.Collections.Concurrent;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>Parses the replies of all calls with <see cref="RemoteMessageParser"/>. Thread-safe.</summary>
internal sealed class MemoryLimitedCallInvoker(CallInvoker inner) : CallInvoker
{
    // A gRPC channel caches data for every method object that it sees, so each method is wrapped only once.
    private static readonly ConcurrentDictionary<(string Name, Type Type), IMethod> WrappedMethodCache = new();

    public override TReply BlockingUnaryCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.BlockingUnaryCall(GetOrWrapMethod(method), host, options, request);

    public override AsyncUnaryCall<TReply> AsyncUnaryCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.AsyncUnaryCall(GetOrWrapMethod(method), host, options, request);

    public override AsyncServerStreamingCall<TReply> AsyncServerStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.AsyncServerStreamingCall(GetOrWrapMethod(method), host, options, request);

    public override AsyncClientStreamingCall<TRequest, TReply> AsyncClientStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options) =>
        inner.AsyncClientStreamingCall(GetOrWrapMethod(method), host, options);

    public override AsyncDuplexStreamingCall<TRequest, TReply> AsyncDuplexStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options) =>
        inner.AsyncDuplexStreamingCall(GetOrWrapMethod(method), host, options);

    private static Method<TRequest, TReply> GetOrWrapMethod<TRequest, TReply>(Method<TRequest, TReply> method)
    {
        (string, Type) key = (method.FullName, method.GetType());
        if (WrappedMethodCache.TryGetValue(key, out IMethod? cached))
            return (Method<TRequest, TReply>)cached;
        Marshaller<TReply> original = method.ResponseMarshaller;
        Marshaller<TReply> metered = new(
            original.ContextualSerializer, reply => RemoteMessageParser.Shared.Parse(original.ContextualDeserializer, reply));
        return (Method<TRequest, TReply>)WrappedMethodCache.GetOrAdd(
            key, new Method<TRequest, TReply>(method.Type, method.ServiceName, method.Name, method.RequestMarshaller, metered));
    }
}
