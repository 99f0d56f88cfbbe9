namespace Regatta.Api.Transport;

/// <summary>What <see cref="RpcMethodMiddleware"/> needs to know about a request that is not a protobuf message.</summary>
internal interface INonProtobufRequest
{
    /// <summary>
    /// Whether the request is read-only. When memory is low, the server can discard the reply to such a request and run the request again
    /// later.
    /// </summary>
    bool IsRead { get; }
}

/// <summary>What <see cref="RpcMethodMiddleware"/> needs to know about a reply that is not a protobuf message.</summary>
internal interface INonProtobufReply
{
    /// <summary>The approximate memory, in bytes, that the reply occupies until the client has received it.</summary>
    long EstimatedBodyBytes { get; }
}
