using Google.Protobuf;
using Regatta.Protocol.Sessions;

namespace Regatta.Client;

/// <summary>
/// Provides read-your-writes and monotonic reads at any node of any site, by remembering the newest revision read or written in each table.
/// Thread-safe.
/// </summary>
/// <remarks>
/// By default a client has one session per table. Create a session to share it between clients, or to pass its token to another process
/// that continues it. A token has room for about 40 tables. See G3 and G4 in docs/reference/guarantees.md.
/// </remarks>
public sealed class Session
{
    private readonly Lock _gate = new();
    private readonly Action<string>? _changed;
    private SessionToken _seen;
    private string _token;

    private Session(SessionToken seen, Action<string>? changed) => (_seen, _token, _changed) = (seen, seen.ToString(), changed);

    /// <summary>No session: a read never waits for a lagging node, and may return an older state than the read before.</summary>
    public static Session None { get; } = Begin();

    /// <summary>The token to store or pass on; opaque, at most 1 kB. Empty before the first call.</summary>
    public string Token
    {
        get
        {
            lock (_gate)
                return _token;
        }
    }

    /// <summary>Starts a new, empty session.</summary>
    public static Session Begin() => new(SessionToken.Empty, changed: null);

    /// <summary>Continues a session from its token.</summary>
    /// <param name="token">An earlier value of <see cref="Token"/>, or empty for a new session.</param>
    /// <param name="changed">
    /// Called with the new token after each change, never concurrently. Requests that use the session wait until it returns.
    /// </param>
    /// <exception cref="FormatException">The text is not a session token, or has a newer format version.</exception>
    public static Session Resume(string token, Action<string>? changed = null) =>
        SessionToken.TryParse(token, out SessionToken? seen, out string? problem)
            ? new Session(seen, changed)
            : throw new FormatException($"this is not a session token: {problem}");

    /// <summary>
    /// Updates the session with the token from a response. That token normally replaces the current one, because the node might have
    /// removed entries from it. If the session changed while the request was in flight, the two tokens are merged instead.
    /// </summary>
    /// <param name="sent">The token that was sent with the request.</param>
    internal void Take(string text, string? sent)
    {
        lock (_gate)
        {
            if (text != _token && SessionToken.TryParse(text, out SessionToken? news, out _))
                Become(sent == _token ? news : _seen.Merge(news));
        }
    }

    /// <summary>Advances the session to a revision that a watch has delivered.</summary>
    internal void Take(ByteString table, in SeenTable seen)
    {
        lock (_gate)
        {
            if (_seen.HasRoomFor(seen.History, table.Span))
                Become(_seen.With(table.Span, seen));
        }
    }

    private void Become(SessionToken seen)
    {
        string before = _token;
        (_seen, _token) = (seen, seen.ToString());
        if (_token != before)
            _changed?.Invoke(_token);
    }
}
