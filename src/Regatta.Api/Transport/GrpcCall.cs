using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Sessions;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// Adapts a gRPC or JSON request to the server's protocol-independent <c>Call</c> class, which provides the caller's identity, the deadline
/// and the session token. Headers are parsed only when needed.
/// </summary>
internal sealed class GrpcCall : Call
{
    private const string BearerScheme = "bearer ";
    private static readonly ParsedTokens Tokens = new();

    private readonly Port _port;
    private readonly ServerCallContext _context;
    private readonly HttpContext _http;
    private SessionToken? _session;
    private bool _isSessionRead;

    /// <summary>
    /// Creates the call and attaches it to the request's context, so that services can retrieve it with <see cref="Of"/>.
    /// </summary>
    public GrpcCall(Port port, ServerCallContext context)
    {
        (_port, _context, _http) = (port, context, HttpCall.Of(context));
        HasEtcdRules = port.HasEtcdRules;
        Memory = CallMemory.Of(_http);
        Memory.Call = this;
    }

    public override string Method => _context.Method[(_context.Method.LastIndexOf('.') + 1)..].Replace('/', '.');

    public override string Peer => _context.Peer;

    public override DateTime Deadline => _context.Deadline;

    // The web server cancels the calls of an aborted connection through the thread pool, where a flood's calls can be ahead of it.
    public override CancellationToken Cancellation =>
        Memory.Connection.IsAborted ? new(canceled: true) : _context.CancellationToken;

    public override CallMemory Memory { get; }

    public override bool IsFromSite => _port.IsForSites;

    public override Caller? Site => IsFromSite && _http.Features.Get<ITlsConnectionFeature>() is { } tls
        ? _http.Features.Get<ClientConnection>()!.CertifiedSite(tls.ClientCertificate)
        : null;

    public override IReadOnlyList<Caller> Sites => field ??= Site is { } last ? [.. SiteMetadata.ReadSites(Headers), last] : [];

    public override string? BearerToken => BearerTokenOf(Headers, _port);

    /// <summary>
    /// Whether the client set etcd's require-leader flag. Clients of etcd's JSON gateway add the prefix "grpc-metadata-" to the header
    /// name.
    /// </summary>
    public override bool RequiresLeader => Headers["hasleader"] == "true" || Headers["grpc-metadata-hasleader"] == "true";

    public override bool IsObserver => Headers[SiteMetadata.Observer] == "true";

    public override string Application => Uri.UnescapeDataString(Headers[SiteMetadata.Application].ToString());

    public override CancellationToken Disconnected => Memory.Connection.Closed;

    public override ReadRate StagedReads => Memory.Connection.StagedReads;

    public override Caller Identity => IsFromSite
        ? SiteMetadata.ReadCaller(Headers)
        : _http.Features.Get<ClientConnection>()!.Certified(_http.Connection.ClientCertificate);

    public override FollowedState? FollowedState => SiteMetadata.ReadState(Headers);

    public override bool AllowsForwarding => Headers.TryGetValue(SiteMetadata.Forward, out StringValues value)
        && (value is ["true"] ? true : throw ServerError.Invalid($"the header {SiteMetadata.Forward} must be true, "
            + "or left out").ToException());

    public override string Message => Validation.Message(Uri.UnescapeDataString(Headers[SiteMetadata.Message].ToString()));

    public override SessionToken? Session
    {
        get
        {
            if (!_isSessionRead && Headers.TryGetValue(SessionToken.MetadataName, out StringValues values))
                _session = Tokens.Parse(values);
            _isSessionRead = true;
            return _session;
        }
        set => (_session, _isSessionRead) = (value, true);
    }

    /// <summary>The header <see cref="SiteMetadata.ExpectedSite"/>, or null.</summary>
    public string? ExpectedSite => Headers[SiteMetadata.ExpectedSite];

    private IHeaderDictionary Headers => _http.Request.Headers;

    /// <summary>The token in <c>authorization: Bearer TOKEN</c>, or null if there is none.</summary>
    public static string? BearerTokenOf(IHeaderDictionary headers) =>
        (string?)headers.Authorization is { } header && header.StartsWith(BearerScheme, StringComparison.OrdinalIgnoreCase)
            ? header[BearerScheme.Length..]
            : null;

    /// <summary>
    /// Returns the bearer token. An etcd port also accepts the forms that etcd clients send: a <c>token</c> header, or an
    /// <c>authorization</c> header without the "Bearer" prefix.
    /// </summary>
    public static string? BearerTokenOf(IHeaderDictionary headers, Port port) => BearerTokenOf(headers)
        ?? (port.HasEtcdRules && ((string?)headers["token"] ?? headers.Authorization) is { Length: > 0 } token ? token : null);

    public static GrpcCall Of(ServerCallContext context) => (GrpcCall)CallMemory.Of(HttpCall.Of(context)).Call!;

    /// <summary>
    /// Adds the session token to the trailers if the call used a session. Call this exactly once, even if the call failed.
    /// </summary>
    public void AddSessionTrailer()
    {
        if (_session is not null)
            _context.ResponseTrailers.Add(_session.Entry);
    }
}
