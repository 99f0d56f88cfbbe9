using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Sessions;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>
/// Adapts a gRPC or JSON request to the server's protocol-independent <c>Call</c> class, which provides the caller's identity, the deadline
/// and the session token. Headers are parsed only when needed.
/// </summary>
internal sealed class IncomingGrpcCall : Call
{
    private const string BearerScheme = "bearer ";
    private const string HealthCheckMethod = "/grpc.health.v1.Health/Check";
    private static readonly SessionTokenCache ParsedSessionTokens = new();

    private readonly PortCallPolicy _portPolicy;
    private readonly ServerCallContext _context;
    private readonly HttpContext _http;
    private SessionToken? _sessionToken;
    private bool _isSessionParsed;
    private CallStageTimer _stages;
    private string? _streamClientName;
    private volatile string? _renewedToken;

    /// <summary>
    /// Creates the call and attaches it to the request's context, so that services can retrieve it with <see cref="Of"/>.
    /// </summary>
    public IncomingGrpcCall(PortCallPolicy port, ServerCallContext context)
    {
        (_portPolicy, _context, _http) = (port, context, HttpCallContext.GetHttpContextOf(context));
        HasEtcdSemantics = port.UsesEtcdSemantics;
        ReplyMemory = CallMemoryTracker.Of(_http);
        ReplyMemory.Call = this;
        StartedAt = ReplyMemory.Connection.Owner.NowTimestamp;
        _stages = new CallStageTimer(StartedAt);
    }

    public override string MethodName => _context.Method[(_context.Method.LastIndexOf('.') + 1)..].Replace('/', '.');

    public override string PeerAddress => _context.Peer;

    public override string ClientName => _streamClientName ?? FindClientName();

    /// <summary>The timestamp at which the request was handed to the API.</summary>
    public long StartedAt { get; }

    public TimeSpan Elapsed => ReplyMemory.Connection.Owner.Time.GetElapsedTime(StartedAt);

    public CallStage Stage => _stages.Current;

    /// <summary>The bytes of the request's body, or 0 if the client has not declared them.</summary>
    public long ContentLength => _http.Request.ContentLength ?? 0;

    public override DateTime Deadline => _context.Deadline;

    // The web server cancels the calls of an aborted connection through the thread pool, where a flood's calls can be ahead of it.
    public override CancellationToken Cancellation =>
        ReplyMemory.Connection.IsAborted ? new(canceled: true) : _context.CancellationToken;

    public override CallMemoryTracker ReplyMemory { get; }

    public override bool IsFromSite => _portPolicy.IsReplicationPort;

    public override Caller? CallingSite
    {
        get
        {
            if (IsFromSite && _http.Features.Get<ITlsConnectionFeature>() is { } tls)
                return _http.Features.Get<ClientConnection>()!.GetCertificateSite(tls.ClientCertificate);
            return null;
        }
    }

    public override IReadOnlyList<Caller> ForwardingPath =>
        field ??= CallingSite is { } last ? [.. ForwardedCallHeaders.ReadRelayPath(Headers), last] : [];

    public override string? BearerToken => _renewedToken ?? BearerTokenOf(Headers, _portPolicy);

    /// <summary>
    /// Whether the client set etcd's require-leader flag. Clients of etcd's JSON gateway add the prefix "grpc-metadata-" to the header
    /// name.
    /// </summary>
    public override bool RequiresLeader => Headers["hasleader"] == "true" || Headers["grpc-metadata-hasleader"] == "true";

    public override bool IsMonitoringTool => Headers[ForwardedCallHeaders.ObserverOnlyHeader] == "true";

    public override string ApplicationName => Uri.UnescapeDataString(Headers[ForwardedCallHeaders.ApplicationNameHeader].ToString());

    public override CancellationToken Disconnected => ReplyMemory.Connection.Closed;

    public override ReadRateCounter StagedReadRate => ReplyMemory.Connection.StagedTableReadRate;

    public override Caller Identity
    {
        get
        {
            if (IsFromSite)
                return ForwardedCallHeaders.ReadCaller(Headers);
            return _http.Features.Get<ClientConnection>()!.GetCertificateCaller(_http.Connection.ClientCertificate);
        }
    }

    public override FollowerPosition? FollowerPosition => ForwardedCallHeaders.ReadReplicatedPosition(Headers);

    public override bool AllowsForwarding
    {
        get
        {
            if (!Headers.TryGetValue(ForwardedCallHeaders.AllowForwardHeader, out StringValues value))
                return false;
            if (value is not ["true"])
                throw ServerError.Invalid($"the header {ForwardedCallHeaders.AllowForwardHeader} must be true, or left out").ToException();
            return true;
        }
    }

    public override string CommitMessage
    {
        get => field
            ?? RequestValidation.ValidateCommitMessage(Uri.UnescapeDataString(Headers[ForwardedCallHeaders.WriteMessageHeader].ToString()));
        set;
    }

    public override SessionToken? Session
    {
        get
        {
            if (!_isSessionParsed && Headers.TryGetValue(SessionToken.MetadataName, out StringValues values))
                _sessionToken = ParsedSessionTokens.Parse(values);
            _isSessionParsed = true;
            return _sessionToken;
        }
        set => (_sessionToken, _isSessionParsed) = (value, true);
    }

    public string? ExpectedSite => Headers[ForwardedCallHeaders.ExpectedSiteHeader];

    /// <summary>The secret with which a client can renew its stream's token; see <see cref="RenewableStreams"/>. Null if none.</summary>
    public string? StreamId { get; private set; }

    private IHeaderDictionary Headers => _http.Request.Headers;

    /// <summary>Reads the client's name and the stream's id once. A last message can arrive when the headers are no longer valid.</summary>
    public void BeginStream()
    {
        _streamClientName = FindClientName();
        if (!IsFromSite)
            StreamId = Headers[ForwardedCallHeaders.StreamIdHeader];
    }

    /// <summary>Counts the call, or a message of its stream, for <c>regatta top</c>.</summary>
    public void RecordRequest() => _portPolicy.HotKeys?.RecordRequest(this);

    /// <summary>Counts the call's connection toward the limit. Health checks and the calls of strangers are served without that.</summary>
    /// <exception cref="ServerException">There is no room for the connection.</exception>
    public void AdmitConnection(bool isStream)
    {
        ClientConnection connection = ReplyMemory.Connection;
        connection.LastCallAt = StartedAt;
        if (connection.Slot.State == ConnectionState.Admitted || _context.Method == HealthCheckMethod)
            return;
        IAuthenticationCheck? check = _portPolicy.AuthenticationCheck;
        if (check?.IsUnauthenticated(this) != true)
            connection.Owner.Limiter.Admit(connection, ClientName, check?.MayUseReservedConnection(this, isStream) == true);
    }

    public override void BeginStage(CallStage stage)
    {
        if (stage != _stages.Current)
            _stages.Begin(stage, ReplyMemory.Connection.Owner.NowTimestamp);
    }

    /// <summary>Ends the current stage, and returns the longest.</summary>
    public (CallStage Stage, TimeSpan Duration) EndStages()
    {
        TimeProvider time = ReplyMemory.Connection.Owner.Time;
        _stages.Begin(_stages.Current, time.GetTimestamp());
        return (_stages.Longest, _stages.GetLongestDuration(time));
    }

    /// <summary>Continues a stream with a renewed token, which its later checks of access use. Thread-safe.</summary>
    public Task ReplaceBearerTokenAsync(string token)
    {
        _renewedToken = token;
        return _portPolicy.OidcIssuers?.RefreshKeysIfNeededAsync(token) ?? Task.CompletedTask;
    }

    public static string? BearerTokenOf(IHeaderDictionary headers)
    {
        if ((string?)headers.Authorization is not { } header)
            return null;
        if (header.StartsWith(BearerScheme, StringComparison.OrdinalIgnoreCase))
            return header[BearerScheme.Length..];
        // HTTP drops the space before an empty token. Such a caller must not get the rights of its certificate.
        return header.AsSpan().Equals(BearerScheme.AsSpan().TrimEnd(), StringComparison.OrdinalIgnoreCase) ? "" : null;
    }

    /// <summary>
    /// Returns the bearer token. An etcd port also accepts the forms that etcd clients send: a <c>token</c> header, or an
    /// <c>authorization</c> header without the "Bearer" prefix.
    /// </summary>
    public static string? BearerTokenOf(IHeaderDictionary headers, PortCallPolicy port) => BearerTokenOf(headers)
        ?? (port.UsesEtcdSemantics && ((string?)headers["token"] ?? headers.Authorization) is { Length: > 0 } token ? token : null);

    public static IncomingGrpcCall Of(ServerCallContext context) =>
        CallMemoryTracker.Of(HttpCallContext.GetHttpContextOf(context)).Call!;

    /// <summary>
    /// Adds the session token to the trailers if the call used a session. Call this exactly once, even if the call failed.
    /// </summary>
    public void AddSessionTrailer()
    {
        if (_sessionToken is not null)
            _context.ResponseTrailers.Add(_sessionToken.Entry);
    }

    private string FindClientName()
    {
        if (_portPolicy.AuthenticationCheck?.Identify(this) is { Name: { Length: > 0 } name })
            return name;
        return ReplyMemory.Connection.RemoteHost;
    }
}
