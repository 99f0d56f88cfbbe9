using Google.Protobuf;
using Regatta.Protocol.Channels;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Client;

/// <summary>The connection settings of a <see cref="RegattaClient"/>. Immutable.</summary>
public sealed record ClientOptions
{
    // Timers accept about 49 days.
    private static readonly TimeSpan MaxTimeout = TimeSpan.FromDays(49);

    /// <summary>
    /// The nodes to connect to, all from the same site. At least one is required. The client uses the first node until it stops answering,
    /// and then fails over to the next.
    /// </summary>
    public IReadOnlyList<Endpoint> Endpoints { get; init; } = [];

    /// <summary>The total timeout of a call, including retries at other endpoints. For a stream, it applies to each message.</summary>
    public TimeSpan Timeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// How long to wait for an answer in each phase of a new connection before treating the node as unreachable. With N endpoints, this is
    /// capped at <see cref="Timeout"/> / (N + 1), which leaves time to try the other endpoints and get a reply. If no
    /// endpoint answers, the call waits for a slower name lookup until its timeout.
    /// </summary>
    public TimeSpan ConnectTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The client's certificate and the CAs that it trusts. If null, the client sends no certificate and trusts the operating system's CAs.
    /// The files are reloaded when they change.
    /// </summary>
    public CertificateFiles? Certificates { get; init; }

    /// <summary>
    /// Bearer token that identifies the client, sent with every call; empty for none. Each endpoint must then use TLS, be a loopback
    /// address, or be written with <c>http://</c>.
    /// </summary>
    public string Token { get; init; } = "";

    /// <summary>
    /// A note, like a commit message, that is stored with each write of this client and shown in the key's history. At most 1,024 bytes of
    /// UTF-8.
    /// </summary>
    public string WriteMessage { get; init; } = "";

    /// <summary>
    /// The application's name, for taking part in staged releases. If it is set and a release changes keys that this client reads, the
    /// release waits for the client to accept or reject it with <see cref="ReleaseCalls.AcknowledgeAsync"/>. Leave it empty if the
    /// application does not call that method.
    /// </summary>
    public string Application { get; init; } = "";

    /// <summary>The maximum size of a response message, in bytes. Transactions produce the largest responses.</summary>
    public int MaxReceiveBytes { get; init; } = 256 << 20;

    /// <summary>
    /// The session for KV calls. If null, the client creates sessions automatically, so that it can read its own writes at any node. Use
    /// <see cref="Session.None"/> to turn sessions off.
    /// </summary>
    public Session? Session { get; init; }

    /// <summary>
    /// Called when the client resets a session because a table was recreated or lost writes in a recovery. The argument describes the
    /// cause. Data that the application read or wrote earlier may be gone. Can be called on any thread.
    /// </summary>
    /// <remarks>
    /// After the reset, the client retries the affected request. If the application supplied its own <see cref="Session"/>, the request
    /// fails instead, and this callback is not called.
    /// </remarks>
    public Action<string>? SessionRestarted { get; init; }

    /// <summary>
    /// Whether a follower site can forward a read to the leader site. A node does so if it has not yet reached the revision required by the
    /// session or by <c>min_revision</c>.
    /// </summary>
    public bool ForwardReads { get; init; }

    /// <summary>
    /// A callback that reports, for each read, which site answered and how stale the data was. Can be called on any thread.
    /// </summary>
    public Action<Provenance>? Answered { get; init; }

    /// <summary>Clock for deadlines.</summary>
    public TimeProvider Clock { get; init; } = TimeProvider.System;

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    internal OpenChannel? OpenChannel { get; init; }

    internal HostNameResolver Resolver { get; init; } = HostNameResolver.Default;

    /// <summary>
    /// Supplies a bearer token that changes, such as a pod's ID token. Overrides <see cref="Token"/>. It is called for every request, on
    /// any thread, so it must be fast and must not throw. It must return the same token until that is renewed. While a
    /// listing, a backup, a restore or an import runs, it is also called every second, and a new token takes over from the old one.
    /// </summary>
    public Func<string>? TokenSource { get; init; }

    /// <summary>If set, nodes of other sites refuse the calls that change a site.</summary>
    internal ByteString? ExpectedSiteId { get; init; }

    /// <summary>If true, nodes only check unary calls, and send empty replies. This does not apply to streams.</summary>
    internal bool IsDryRun { get; init; }

    /// <summary>Creates options with the given endpoints and default values for everything else.</summary>
    /// <param name="endpoints">A comma-separated list of nodes, each as <c>HOST:PORT</c> or <c>https://HOST:PORT</c>.</param>
    /// <exception cref="FormatException">An endpoint is malformed, or the list is empty.</exception>
    public static ClientOptions Of(string endpoints)
    {
        ArgumentNullException.ThrowIfNull(endpoints);
        // A password can contain a comma, and the error for its first part would quote that.
        if (endpoints.Contains('@', StringComparison.Ordinal))
            throw new FormatException(Endpoint.UserInfoError);
        List<Endpoint> parsedEndpoints = [];
        foreach (string text in endpoints.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            if (!Endpoint.TryParse(text, out Endpoint? endpoint, out string? error))
                throw new FormatException(error);
            parsedEndpoints.Add(endpoint);
        }

        if (parsedEndpoints.Count > 0)
            return new ClientOptions { Endpoints = parsedEndpoints };
        throw new FormatException("the list of endpoints is empty; give the address (HOST:PORT) of at least one node");
    }

    /// <summary>Describes the options without any secret.</summary>
    public override string ToString()
    {
        string token = TokenSource is null && string.IsNullOrEmpty(Token) ? "none" : "***";
        return $"ClientOptions {{ Endpoints = {string.Join(',', Endpoints)}, Timeout = {Timeout}, Token = {token} }}";
    }

    /// <exception cref="ArgumentException">An option is invalid. The message lists every problem, and quotes no secret.</exception>
    internal void ThrowIfInvalid()
    {
        string[] problems = [.. FindProblems()];
        if (problems.Length > 0)
            throw new ArgumentException($"The options of the Regatta client are invalid: {string.Join("; ", problems)}.");
    }

    /// <summary>Returns an endpoint on another machine that has no TLS although the user has not chosen that, or null.</summary>
    internal Endpoint? FindExposedEndpoint()
    {
        if (Certificates is not null)
            return null;
        return Endpoints?.FirstOrDefault(static endpoint => endpoint is { UsesTls: null, IsLoopback: false });
    }

    /// <summary>Returns a message for each invalid option.</summary>
    internal IEnumerable<string> FindProblems()
    {
        if (Endpoints is not { Count: > 0 })
            yield return "Endpoints is empty; give the address (HOST:PORT) of at least one node";
        foreach (Endpoint endpoint in Endpoints ?? [])
        {
            if (Uri.CheckHostName(endpoint.Host) == UriHostNameType.Unknown || endpoint.Port is < 1 or > ushort.MaxValue)
                yield return "Endpoints has an entry without a valid host and port";
        }

        if (Timeout <= TimeSpan.Zero || Timeout > MaxTimeout)
            yield return $"Timeout must be more than zero, and at most {MaxTimeout.Days} days";
        if (ConnectTimeout <= TimeSpan.Zero)
            yield return "ConnectTimeout must be more than zero";
        if (MaxReceiveBytes <= 0)
            yield return "MaxReceiveBytes must be more than zero";
        if (Token.AsSpan().ContainsAnyExceptInRange(' ', '~'))
            yield return "Token has a line break or another character that is not printable ASCII";
        bool hasToken = TokenSource is not null || !string.IsNullOrEmpty(Token);
        if (hasToken && FindExposedEndpoint() is not null)
            yield return "Endpoints has an entry that would get the token without TLS; write https:// before it or set Certificates, "
                + "or write http:// if nobody else is on that network";
        if (Token is null || WriteMessage is null || Application is null)
            yield return "Token, WriteMessage and Application must not be null; leave them empty instead";
    }
}
