using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>How calls look as JSON over HTTP: paths, the framing of streams, and the form of replies and errors. Thread-safe.</summary>
internal interface IJsonProtocol
{
    JsonParser Parser { get; }

    /// <summary>The path of one method, for error messages.</summary>
    string ExamplePath { get; }

    /// <summary>Empty: the protocol does not have the method.</summary>
    IEnumerable<string> PathsOf(IMethod method);

    /// <summary>Why the request is refused unread; null: it is not. Web pages must not call with their visitor's access.</summary>
    ServerError? Objection(HttpContext http, bool isStream);

    /// <summary>Splits the body of a streaming call into the JSON texts of its requests, as they are enumerated.</summary>
    /// <exception cref="RpcException">The framing is wrong.</exception>
    IEnumerable<ReadOnlyMemory<byte>> Split(byte[] body);

    Task AnswerAsync(HttpContext http, IMessage reply, Metadata trailers);

    Task RefuseAsync(HttpContext http, RpcException error);

    /// <summary>Sends one reply of a stream.</summary>
    Task SendAsync(HttpContext http, IMessage reply, CancellationToken cancellationToken);

    /// <summary>Ends a stream.</summary>
    /// <param name="error">Null: the call has succeeded.</param>
    Task EndAsync(HttpContext http, RpcException? error, Metadata trailers);
}
