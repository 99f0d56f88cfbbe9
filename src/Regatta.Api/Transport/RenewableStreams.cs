using System.Collections.Concurrent;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>The node's open streams whose clients can renew their tokens with <c>Access.RenewStream</c>. Thread-safe.</summary>
/// <remarks>
/// A renewal names its stream by a secret id, not by the old token. Otherwise it would also renew the streams of a thief of that token.
/// </remarks>
internal sealed class RenewableStreams
{
    private static readonly ServerError NoTokenError = ServerError.Invalid("send the stream's new token as this call's bearer token");

    private static readonly ServerError NotFoundError = ServerError.NotFound(
        "you have no open stream with this id at this node; send the renewal to the stream's node, with a token of the same user");

    private readonly ConcurrentDictionary<string, IncomingGrpcCall> _streamsById = new(StringComparer.Ordinal);

    /// <summary>Does nothing if the stream has no id, or another stream has the same.</summary>
    public void Add(IncomingGrpcCall stream)
    {
        if (stream.StreamId is { } id)
            _streamsById.TryAdd(id, stream);
    }

    public void Remove(IncomingGrpcCall stream)
    {
        if (stream.StreamId is { } id)
            _streamsById.TryRemove(KeyValuePair.Create(id, stream));
    }

    /// <summary>Gives a stream the token of another call. That grants nothing: the stream's checks now judge that token.</summary>
    /// <exception cref="ServerException">The call has no token, or its user has no such stream.</exception>
    public Task RenewAsync(string id, Call renewal)
    {
        if (renewal.BearerToken is not { } token)
            throw NoTokenError.ToException();
        IncomingGrpcCall? stream = _streamsById.GetValueOrDefault(id);
        // The audit log and the limits go on using the name with which the stream began.
        if (stream is null || stream.ClientName != renewal.ClientName)
            throw NotFoundError.ToException();
        return stream.ReplaceBearerTokenAsync(token);
    }
}
