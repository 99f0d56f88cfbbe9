using System.Buffers;
using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Wraps the serializers of a gRPC method: a request that cannot be parsed gets INVALID_ARGUMENT instead of a server error, and a reply
/// that goes to many streams is serialized once.
/// </summary>
internal static class GuardedMarshaller
{
    public static Method<TRequest, TResponse> Of<TRequest, TResponse>(Method<TRequest, TResponse> method)
        where TRequest : class
        where TResponse : class
    {
        Marshaller<TRequest> inner = method.RequestMarshaller;
        Marshaller<TRequest> guarded = new(inner.ContextualSerializer, context => Read(inner, context, method.FullName));
        Marshaller<TResponse> replies = method.Type == MethodType.DuplexStreaming
            ? new SharedReplies<TResponse>(method.ResponseMarshaller).Marshaller
            : method.ResponseMarshaller;
        return new Method<TRequest, TResponse>(method.Type, method.ServiceName, method.Name, guarded, replies);
    }

    private static TRequest Read<TRequest>(Marshaller<TRequest> marshaller, DeserializationContext context, string method)
    {
        try
        {
            return marshaller.ContextualDeserializer(context);
        }
        catch (InvalidProtocolBufferException e)
        {
            throw new RpcException(new Status(StatusCode.InvalidArgument, $"the request of {method} is not a valid message: {e.Message}"));
        }
    }
}

/// <summary>
/// Caches the serialized bytes of a reply that is sent to several streams in a row, as for watches of the same keys. Thread-safe.
/// </summary>
internal sealed class SharedReplies<T>
    where T : class
{
    private readonly Marshaller<T> _inner;
    private volatile T? _last;
    private volatile Encoded? _encoded;

    public SharedReplies(Marshaller<T> inner)
    {
        _inner = inner;
        Marshaller = new Marshaller<T>(Write, inner.ContextualDeserializer);
    }

    public Marshaller<T> Marshaller { get; }

    private void Write(T reply, SerializationContext context)
    {
        if (_last != reply || reply is not IMessage message)
        {
            _last = reply;
            _inner.ContextualSerializer(reply, context);
            return;
        }

        if (_encoded is not { } encoded || encoded.Reply != reply)
            _encoded = encoded = new Encoded(reply, message.ToByteArray());
        context.SetPayloadLength(encoded.Bytes.Length);
        context.GetBufferWriter().Write(encoded.Bytes);
        context.Complete();
    }

    /// <summary>A reply with its serialized bytes.</summary>
    private sealed record Encoded(T Reply, byte[] Bytes);
}
