namespace Regatta.Api.Transport;

/// <summary>What <see cref="GuardedMethod"/> needs to know about a request that is not a protobuf message.</summary>
internal interface IPlainRequest
{
    /// <summary>
    /// Whether the request is read-only. If so, it can safely be run again later when there is no memory for its reply now.
    /// </summary>
    bool IsRead { get; }
}

/// <summary>What <see cref="GuardedMethod"/> needs to know about a reply that is not a protobuf message.</summary>
internal interface IPlainReply
{
    /// <summary>The approximate memory that the reply holds until the client has received it.</summary>
    long Bytes { get; }
}
