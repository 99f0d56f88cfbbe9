namespace Regatta.Api.Transport;

/// <summary>What <see cref="GuardedMethod"/> needs to know about a request that is not a protobuf message.</summary>
internal interface IPlainRequest
{
    /// <summary>The request changes nothing, so it can run again once there is memory for its reply.</summary>
    bool IsRead { get; }
}

/// <summary>What <see cref="GuardedMethod"/> needs to know about a reply that is not a protobuf message.</summary>
internal interface IPlainReply
{
    /// <summary>The approximate memory that the reply holds until the client has received it.</summary>
    long Bytes { get; }
}
