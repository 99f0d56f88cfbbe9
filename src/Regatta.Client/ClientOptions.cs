using Regatta.Protocol.Channels;
using Regatta.Security;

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
    /// How long a node has to accept a new connection and answer on it before it counts as unreachable. With N endpoints, this is capped at
    /// <see cref="Timeout"/> / (N + 1), which leaves time to try the other endpoints and get a reply.
    /// </summary>
    public TimeSpan ConnectTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The client's certificate and the CAs that it trusts. If null, the client sends no certificate and trusts the operating system's CAs.
    /// The files are reloaded when they change.
    /// </summary>
    public CertificateFiles? Certificates { get; init; }

    /// <summary>Bearer token that identifies the client, sent with every call; empty for none.</summary>
    public string Token { get; init; } = "";

    /// <summary>Describes this client's writes in the history of their keys, like a commit message. At most 1,024 bytes of UTF-8.</summary>
    public string WriteMessage { get; init; } = "";

    /// <summary>
    /// The name under which this client calls <see cref="ReleaseCalls.AcknowledgeAsync"/>, or empty if it never does. If set, a staged
    /// release of keys that this client reads waits for the client to accept or reject it.
    /// </summary>
    public string Application { get; init; } = "";

    /// <summary>The largest message that is accepted, in bytes. Replies to transactions are the largest.</summary>
    public int MaxReceiveBytes { get; init; } = 256 << 20;

    /// <summary>
    /// The session for KV calls. If null, the client keeps its own, so that it reads its own writes at any node. Use
    /// <see cref="Session.None"/> to turn sessions off.
    /// </summary>
    public Session? Session { get; init; }

    /// <summary>
    /// Called with the reason when the client resets its own session because a table was recreated or lost writes in a recovery. Data that
    /// the application read or wrote earlier may be gone. The affected request is then retried. If the application supplied a
    /// <see cref="Session"/>, the request fails instead. Called on any thread.
    /// </summary>
    public Action<string>? SessionRestarted { get; init; }

    /// <summary>
    /// Whether a follower site can forward a read to the leader site. A node does so if it has not yet reached the revision required by the
    /// session or by <c>min_revision</c>.
    /// </summary>
    public bool ForwardReads { get; init; }

    /// <summary>Called for each read with the site that answered and the staleness of its data. Called on any thread.</summary>
    public Action<Provenance>? Answered { get; init; }

    /// <summary>Clock for deadlines.</summary>
    public TimeProvider Clock { get; init; } = TimeProvider.System;

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    internal OpenChannel? OpenChannel { get; init; }

    /// <summary>If set, supplies the bearer token for each call, and overrides <see cref="Token"/>. Can be called on any thread.</summary>
    internal Func<string>? TokenSource { get; init; }

    /// <param name="endpoints">The nodes as text: <c>HOST:PORT</c> or <c>https://HOST:PORT</c>, separated by commas.</param>
    /// <exception cref="FormatException">An endpoint is malformed, or the list is empty.</exception>
    public static ClientOptions Of(string endpoints)
    {
        ArgumentNullException.ThrowIfNull(endpoints);
        List<Endpoint> all = [];
        foreach (string text in endpoints.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
            all.Add(Endpoint.TryParse(text, out Endpoint? endpoint, out string? error) ? endpoint : throw new FormatException(error));
        return all.Count > 0 ? new ClientOptions { Endpoints = all } : throw new FormatException(
            "there is no endpoint; give the address of at least one node");
    }
}
