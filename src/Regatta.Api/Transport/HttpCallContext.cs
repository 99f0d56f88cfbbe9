using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

/// <summary>
/// A gRPC call context for requests that bypass the gRPC library. Services read the call's metadata from the HTTP headers.
/// </summary>
/// <param name="deadline">The call's deadline, or <see cref="DateTime.MaxValue"/> to use the node's default timeout.</param>
internal abstract class HttpCallContext(HttpContext http, string method, DateTime deadline) : ServerCallContext
{
    /// <summary>Whether the port has admitted an unidentified caller only to tell it how to sign in.</summary>
    public bool MayOnlySignIn { get; set; }

    protected HttpContext Http => http;

    protected override string MethodCore => method;

    protected override string HostCore => http.Request.Host.Value ?? "";

    protected override DateTime DeadlineCore => deadline;

    protected override Metadata RequestHeadersCore => [];

    protected override CancellationToken CancellationTokenCore => http.RequestAborted;

    protected override Metadata ResponseTrailersCore { get; } = [];

    protected override Status StatusCore { get; set; }

    protected override WriteOptions? WriteOptionsCore { get; set; }

    protected override AuthContext AuthContextCore => new(null, []);

    /// <summary>Returns the HTTP context of a call, whether or not the gRPC library serves it.</summary>
    public static HttpContext GetHttpContextOf(ServerCallContext context) =>
        context is HttpCallContext call ? call.Http : context.GetHttpContext();

    protected override ContextPropagationToken CreatePropagationTokenCore(ContextPropagationOptions? options) =>
        throw new NotSupportedException("Context propagation is not supported.");

    protected override Task WriteResponseHeadersAsyncCore(Metadata responseHeaders) => Task.CompletedTask;
}
