using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol;
using Regatta.Protocol.Parsing;

namespace Regatta.Api.Transport;

/// <summary>
/// Wraps the serializers of a gRPC method. A request is parsed within its <see cref="RequestExpansionBudget"/>, and fails with
/// INVALID_ARGUMENT if it is malformed. A reply's pre-serialized fields (<see cref="IHasEncodedFields.EncodedFields"/>) are appended to the
/// serialized message.
/// </summary>
internal static class MemoryLimitedMarshaller
{
    public static Method<TRequest, TResponse> Wrap<TRequest, TResponse>(Method<TRequest, TResponse> method)
        where TRequest : class
        where TResponse : class
    {
        Marshaller<TRequest> inner = method.RequestMarshaller;
        Marshaller<TRequest> guarded = new(inner.ContextualSerializer, context => DeserializeRequest(inner, context, method.FullName));
        Marshaller<TResponse> plain = method.ResponseMarshaller;
        Marshaller<TResponse> replies = new((reply, context) => SerializeReply(plain, reply, context), plain.ContextualDeserializer);
        return new Method<TRequest, TResponse>(method.Type, method.ServiceName, method.Name, guarded, replies);
    }

    private static TRequest DeserializeRequest<TRequest>(Marshaller<TRequest> marshaller, DeserializationContext context, string method)
    {
        try
        {
            return MemoryLimitedParser.Parse(marshaller.ContextualDeserializer, context, RequestExpansionBudget.Current);
        }
        catch (InvalidProtocolBufferException)
        {
            throw new RpcException(new Status(StatusCode.InvalidArgument,
                $"the request of {method} is not a valid message: malformed protobuf"));
        }
    }

    private static void SerializeReply<TResponse>(Marshaller<TResponse> plain, TResponse reply, SerializationContext context)
    {
        if (reply is not IMessage message)
        {
            plain.ContextualSerializer(reply, context);
            return;
        }

        ReplyWriter writer = new(message);
        context.SetPayloadLength(writer.Length);
        writer.WriteTo(context.GetBufferWriter());
        context.Complete();
    }
}
