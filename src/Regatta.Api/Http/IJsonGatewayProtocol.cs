using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>
/// Defines how gRPC calls map to JSON over HTTP: paths, stream framing, and the format of replies and errors. Thread-safe.
/// </summary>
internal interface IJsonGatewayProtocol
{
    JsonParser Parser { get; }

    string ExamplePath { get; }

    /// <summary>Empty if this protocol does not expose the method.</summary>
    IEnumerable<string> PathsOf(IMethod method);

    /// <summary>
    /// Checks the headers before the body is read, to prevent cross-site requests from web pages. Returns the error, or null if the request
    /// is acceptable.
    /// </summary>
    ServerError? ValidateHeaders(HttpContext http, bool isStream);

    /// <summary>Lazily splits the body of a streaming call into the JSON texts of its requests.</summary>
    /// <exception cref="RpcException">The framing is wrong.</exception>
    IEnumerable<ReadOnlyMemory<byte>> SplitRequests(byte[] body);

    Task SendResponseAsync(HttpContext http, IMessage reply, Metadata trailers);

    Task SendErrorAsync(HttpContext http, RpcException error);

    Task SendStreamReplyAsync(HttpContext http, IMessage reply, CancellationToken cancellationToken);

    /// <param name="error">Null if the call succeeded.</param>
    Task EndStreamAsync(HttpContext http, RpcException? error, Metadata trailers);
}
