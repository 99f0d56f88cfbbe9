using Regatta.Protocol.Channels;
using Regatta.Security;

namespace Regatta.Client;

/// <summary>The connection settings of a <see cref="RegattaClient"/>. Immutable.</summary>
public sealed record ClientOptions
{
    /// <summary>Nodes of one site, at least one. The first is used as long as it answers, then the next.</summary>
    public IReadOnlyList<Endpoint> Endpoints { get; init; } = [new("127.0.0.1", 8443)];

    /// <summary>Timeout of a call, over all endpoints that are tried; for a stream the timeout of each message.</summary>
    public TimeSpan Timeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// Timeout of a connection until the node has answered on it; after that the node counts as unreachable. With N endpoints it is at most
    /// <see cref="Timeout"/> / (N + 1), so that time is left for the others and for the answer.
    /// </summary>
    public TimeSpan ConnectTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The client's certificate and the CAs that it trusts; null: none, and those of the operating system. Files that
    /// change are read again.
    /// </summary>
    public CertificateFiles? Certificates { get; init; }

    /// <summary>Bearer token that identifies the client, sent with every call; empty for none.</summary>
    public string Token { get; init; } = "";

    /// <summary>Describes this client's writes in the history of their keys, like a commit message. At most 1,024 bytes of UTF-8.</summary>
    public string WriteMessage { get; init; } = "";

    /// <summary>
    /// The name under which this client calls <see cref="ReleaseCalls.AcknowledgeAsync"/>; empty if it does not. A staged release of keys
    /// that it reads then waits for its answer.
    /// </summary>
    public string Application { get; init; } = "";

    /// <summary>The largest message that is accepted, in bytes. Replies to transactions are the largest.</summary>
    public int MaxReceiveBytes { get; init; } = 256 << 20;

    /// <summary>
    /// The session of the KV calls. Null: the client has its own, so that it reads what it has written, at any node. See
    /// <see cref="Session.None"/>.
    /// </summary>
    public Session? Session { get; init; }

    /// <summary>
    /// Called with the reason when the client's own session starts again, because a table was recreated or has given up writes in a
    /// recovery. What the application has read or written before may be gone. The call is then repeated. With a <see cref="Session"/> of
    /// the application, that call fails instead. Called on any thread.
    /// </summary>
    public Action<string>? SessionRestarted { get; init; }

    /// <summary>
    /// Lets a node of a follower site forward a read to the leader site if the node lags behind the session or min_revision.
    /// </summary>
    public bool ForwardReads { get; init; }

    /// <summary>Called with the provenance of each answer to a read, on any thread.</summary>
    public Action<Provenance>? Answered { get; init; }

    /// <summary>Clock for deadlines.</summary>
    public TimeProvider Clock { get; init; } = TimeProvider.System;

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    internal OpenChannel? OpenChannel { get; init; }

    /// <summary>Returns the token for the next call, in place of <see cref="Token"/>. Called on any thread.</summary>
    internal Func<string>? TokenSource { get; init; }

    /// <param name="endpoints">The nodes as text: <c>HOST:PORT</c> or <c>https://HOST:PORT</c>, separated by commas.</param>
    /// <exception cref="FormatException">One of them is no endpoint, or there is none.</exception>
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
