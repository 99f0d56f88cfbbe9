using System.Collections.Concurrent;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>Parses the replies of all calls with <see cref="RemoteMessages"/>. Thread-safe.</summary>
internal sealed class MeteredInvoker(CallInvoker inner) : CallInvoker
{
    // A gRPC channel caches data for every method object that it sees, so each method is wrapped only once.
    private static readonly ConcurrentDictionary<(string Name, Type Type), IMethod> Methods = new();

    public override TReply BlockingUnaryCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.BlockingUnaryCall(Metered(method), host, options, request);

    public override AsyncUnaryCall<TReply> AsyncUnaryCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.AsyncUnaryCall(Metered(method), host, options, request);

    public override AsyncServerStreamingCall<TReply> AsyncServerStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
        inner.AsyncServerStreamingCall(Metered(method), host, options, request);

    public override AsyncClientStreamingCall<TRequest, TReply> AsyncClientStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options) =>
        inner.AsyncClientStreamingCall(Metered(method), host, options);

    public override AsyncDuplexStreamingCall<TRequest, TReply> AsyncDuplexStreamingCall<TRequest, TReply>(
        Method<TRequest, TReply> method, string? host, CallOptions options) =>
        inner.AsyncDuplexStreamingCall(Metered(method), host, options);

    private static Method<TRequest, TReply> Metered<TRequest, TReply>(Method<TRequest, TReply> method)
    {
        (string, Type) key = (method.FullName, method.GetType());
        if (Methods.TryGetValue(key, out IMethod? known))
            return (Method<TRequest, TReply>)known;
        Marshaller<TReply> plain = method.ResponseMarshaller;
        Marshaller<TReply> metered = new(
            plain.ContextualSerializer, reply => RemoteMessages.OfProcess.Parse(plain.ContextualDeserializer, reply));
        return (Method<TRequest, TReply>)Methods.GetOrAdd(
            key, new Method<TRequest, TReply>(method.Type, method.ServiceName, method.Name, method.RequestMarshaller, metered));
    }
}
