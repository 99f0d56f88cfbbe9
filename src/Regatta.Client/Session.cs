using Google.Protobuf;
using Regatta.Protocol.Sessions;

namespace Regatta.Client;

/// <summary>
/// Remembers the revisions that the calls of a session have seen and written: later reads never return an older state, at any node of any
/// site (guarantees G3 and G4). A client does that by itself. Create a session to use it with several clients, or to give its token to
/// another process, which then continues it. A token has room for about 40 tables. Thread-safe.
/// </summary>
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

    /// <summary>A session that has seen nothing.</summary>
    public static Session Begin() => new(SessionToken.Empty, changed: null);

    /// <summary>Continues a session from its token.</summary>
    /// <param name="token">What <see cref="Token"/> gave, or empty.</param>
    /// <param name="changed">
    /// Called with the new token after each change, one call at a time. Calls of the session wait until it returns.
    /// </param>
    /// <exception cref="FormatException">The text is no token, or has a newer version.</exception>
    public static Session Resume(string token, Action<string>? changed = null) =>
        SessionToken.TryParse(token, out SessionToken? seen, out string? problem)
            ? new Session(seen, changed)
            : throw new FormatException($"this is not a session token: {problem}");

    /// <summary>Merges the token of an answer.</summary>
    /// <param name="replaces">
    /// The token of a refused call: the answer's token has less in it and replaces what was sent. Null: only merge.
    /// </param>
    internal void Take(string text, string? replaces)
    {
        lock (_gate)
        {
            if (text != _token && SessionToken.TryParse(text, out SessionToken? news, out _))
                Become(replaces == _token ? news : _seen.Merge(news));
        }
    }

    /// <summary>Adds what a watch has delivered.</summary>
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
