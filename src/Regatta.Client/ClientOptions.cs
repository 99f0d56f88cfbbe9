using Google.Protobuf;
using Regatta.Protocol.Channels;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Client;

/// <summary>The connection settings of a <see cref="RegattaClient"/>. Immutable.</summary>
public sealed record ClientOptions
{
    /// <summary>
    /// The nodes to connect to, all from the same site. At least one is required. The client uses the first node until it stops answering,
    /// and then fails over to the next.
    /// </summary>
    public IReadOnlyList<Endpoint> Endpoints { get; init; } = [new("127.0.0.1", 8443)];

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

    /// <summary>Bearer token that identifies the client, sent with every call; empty for none.</summary>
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
    /// any thread, so it must be fast and must not throw. It must return the same token until that is renewed.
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
        List<Endpoint> parsedEndpoints = [];
        foreach (string text in endpoints.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
            parsedEndpoints.Add(
                Endpoint.TryParse(text, out Endpoint? endpoint, out string? error) ? endpoint : throw new FormatException(error));
        return parsedEndpoints.Count > 0 ? new ClientOptions { Endpoints = parsedEndpoints } : throw new FormatException(
            "the list of endpoints is empty; give the address (HOST:PORT) of at least one node");
    }
}
