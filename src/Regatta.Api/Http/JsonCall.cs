using System.Globalization;
using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Http;

/// <summary>
/// Adapts an HTTP request of the JSON API (<see cref="JsonApi"/>) to a gRPC call context, so that the gRPC services can handle it. The HTTP
/// headers serve as gRPC metadata.
/// </summary>
internal sealed class JsonCall(HttpContext http, string method, DateTimeOffset now) : ServerCallContext
{
    private readonly Dictionary<object, object> _state = new() { ["__HttpContext"] = http };

    protected override string MethodCore => method;

    protected override string HostCore => http.Request.Host.Value ?? "";

    protected override string PeerCore => $"{http.Connection.RemoteIpAddress}:{http.Connection.RemotePort}";

    /// <summary>Without the header the node's default applies.</summary>
    protected override DateTime DeadlineCore { get; } =
        long.TryParse(http.Request.Headers["connect-timeout-ms"], NumberStyles.None, CultureInfo.InvariantCulture, out long milliseconds)
            && milliseconds < int.MaxValue
            ? now.UtcDateTime.AddMilliseconds(milliseconds)
            : DateTime.MaxValue;

    protected override Metadata RequestHeadersCore { get; } = [];

    protected override CancellationToken CancellationTokenCore => http.RequestAborted;

    protected override Metadata ResponseTrailersCore { get; } = [];

    protected override Status StatusCore { get; set; }

    protected override WriteOptions? WriteOptionsCore { get; set; }

    protected override AuthContext AuthContextCore { get; } = new(null, []);

    protected override IDictionary<object, object> UserStateCore => _state;

    protected override ContextPropagationToken CreatePropagationTokenCore(ContextPropagationOptions? options) =>
        throw new NotSupportedException("nothing passes calls on in this way");

    protected override Task WriteResponseHeadersAsyncCore(Metadata responseHeaders) => Task.CompletedTask;
}
