using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Sessions;

namespace Regatta.Client;

/// <summary>
/// Provides read-your-writes and monotonic reads at any node of any site, by remembering the newest revision read or written in each table.
/// Thread-safe.
/// </summary>
/// <remarks>
/// By default, a client creates one session per table. Create your own to share it between clients, or to continue it in another process by
/// passing on its <c>Token</c>. A session remembers about 40 tables. Beyond that, a read of another table first waits until its node has
/// caught up with the leader site. See guarantees G3 and G4 in docs/reference/guarantees.md.
/// </remarks>
public sealed class Session
{
    private readonly Lock _gate = new();
    private readonly Action<string>? _onTokenChanged;
    private SessionToken _parsedToken;
    private string _encodedToken;

    // While it is set, the token has at most one deployment for the pin's table.
    private volatile DeploymentPin? _pin;

    private Session(SessionToken state, Action<string>? changed) =>
        (_parsedToken, _encodedToken, _onTokenChanged) = (state, state.ToString(), changed);

    /// <summary>
    /// A special value that turns sessions off. A read then never waits for a lagging node to catch up, and can return older data than an
    /// earlier read did.
    /// </summary>
    public static Session None { get; } = Begin();

    /// <summary>
    /// The session's state as an opaque string of at most 1 kB. Pass it to <c>Resume</c> to continue the session later or in another
    /// process. Empty until the session is first used.
    /// </summary>
    public string Token
    {
        get
        {
            lock (_gate)
                return _encodedToken;
        }
    }

    /// <summary>If set, it is called when a node refuses the session, which then ignores the token that the node offers.</summary>
    internal Action? OnTokenRejected { get; private init; }

    /// <summary>Starts a new, empty session.</summary>
    public static Session Begin() => new(SessionToken.Empty, changed: null);

    /// <summary>Continues a session from its token.</summary>
    /// <param name="token">An earlier value of <see cref="Token"/>, or empty for a new session.</param>
    /// <param name="changed">
    /// Called with the new token after each change, never concurrently. Requests that use the session wait until it returns.
    /// </param>
    /// <exception cref="FormatException">The text is not a session token, or has a newer format version.</exception>
    public static Session Resume(string token, Action<string>? changed = null)
    {
        if (!SessionToken.TryParse(token, out SessionToken? state, out string? problem))
            throw new FormatException($"the session token is not valid: {problem}");
        return new Session(state, changed);
    }

    /// <summary>Starts a session in which every call fails, not just the first, once its table is replaced or loses revisions.</summary>
    internal static Session BeginWithStickyFailure(Action onRejected) =>
        new(SessionToken.Empty, changed: null) { OnTokenRejected = onRejected };

    /// <summary>
    /// Updates the session with the token from a response. The new token normally replaces the current one, because merging would bring
    /// back tables that the node has removed from the token. The two are merged only if another call has updated the session in the
    /// meantime.
    /// </summary>
    /// <param name="sentToken">The token that was sent with the request.</param>
    internal void Update(string text, string? sentToken)
    {
        lock (_gate)
        {
            if (text != _encodedToken && SessionToken.TryParse(text, out SessionToken? received, out _))
                SetState(sentToken == _encodedToken ? received : _parsedToken.Merge(received));
        }
    }

    /// <summary>Keeps the session in the deployment that it has seen, or else in the next one that it sees.</summary>
    internal void Pin(DeploymentPin pin)
    {
        lock (_gate)
        {
            if (_pin is null && _parsedToken.Find(pin.Table.Span) is null)
                SetState(SessionToken.Empty);
            _pin = pin;
        }
    }

    /// <summary>Moves a pinned session to the deployment of a response's token, if the pin allows that. Call it before Update.</summary>
    /// <param name="failure">Null if the call has succeeded.</param>
    /// <returns>The error for a response of another deployment. The caller must then use neither the response nor its token.</returns>
    internal RegattaException? FollowDeployment(string text, RpcException? failure)
    {
        if (_pin is not { } pin || !SessionToken.TryParse(text, out SessionToken? received, out _))
            return null;
        lock (_gate)
        {
            if (FindPinnedDeployment() is not { } own || received.OtherHistory(own, pin.Table.Span) is not { } other)
                return null;
            bool hasLeftOwn = received.OtherHistory(other, pin.Table.Span) is null;
            if (failure is null || !hasLeftOwn || !pin.AllowsMove(own, other, failure))
                return pin.CreateError(own, other);
            SetState(received);
            return null;
        }
    }

    /// <summary>Advances the session to a revision that a watch has delivered.</summary>
    /// <param name="watchedAfter">
    /// The revision after which the watch began. No history break lies between it and the entry, except a forced promotion.
    /// </param>
    internal void Advance(ByteString table, in SeenTable entry, long watchedAfter)
    {
        lock (_gate)
        {
            bool isFromOtherDeployment = (FindPinnedDeployment() ?? entry.History) != entry.History;
            if (isFromOtherDeployment)
                return;
            _parsedToken = _parsedToken.WithRoomFor(entry.History, table.Span);
            // The session may have seen more than the watch has delivered. The next read waits for both.
            if (_parsedToken.MayHaveDropped(entry.History, table.Span))
            {
                SetState(_parsedToken);
                return;
            }

            // Join keeps the session's revision, so that a node checks at the next call whether a break has discarded it.
            bool maySkipBreak = _parsedToken.Find(entry.History, table.Span) is { } seen
                && (seen.Epoch, seen.Revision).CompareTo((entry.Epoch, watchedAfter)) < 0;
            SetState(maySkipBreak ? _parsedToken.Join(SessionToken.Empty.With(table.Span, entry)) : _parsedToken.With(table.Span, entry));
        }
    }

    /// <summary>Records a read that a node has allowed for the entry <c>sent</c>, unless the session has moved on since.</summary>
    internal void AdvanceFrom(ByteString table, in SeenTable sent, in SeenTable read)
    {
        lock (_gate)
        {
            if (_parsedToken.Find(table.Span) == sent)
                SetState(_parsedToken.With(table.Span, read));
        }
    }

    /// <summary>
    /// Starts a session that has seen what this one has seen of a table. Whatever the new session sees later, this one has then seen too.
    /// </summary>
    internal Session Fork(ByteString table)
    {
        lock (_gate)
            return new Session(_parsedToken.Only(table.Span), changed: token => Join(table, token));
    }

    /// <summary>Returns what the session has seen of a table, or null if it has not seen it in exactly one deployment.</summary>
    internal SeenTable? Find(ByteString table)
    {
        lock (_gate)
            return _parsedToken.Find(table.Span);
    }

    /// <summary>
    /// Adds what an earlier run of this session has seen, without reporting a change. That run's deployment replaces any other. Ignores an
    /// invalid token.
    /// </summary>
    internal void Restore(ByteString table, string token)
    {
        if (!SessionToken.TryParse(token, out SessionToken? earlier, out _))
            return;
        lock (_gate)
        {
            bool hasOtherDeployment =
                earlier.Find(table.Span) is { } seen && _parsedToken.OtherHistory(seen.History, table.Span) is not null;
            _parsedToken = hasOtherDeployment ? earlier : GetJoined(table, token);
            _encodedToken = _parsedToken.ToString();
        }
    }

    /// <summary>Forgets everything that the session has seen, except for a pinned deployment.</summary>
    internal void Reset()
    {
        lock (_gate)
        {
            if (FindPinnedDeployment() is { } own)
                SetState(SessionToken.Empty.With(_pin!.Table.Span, new SeenTable(own, SeenTable.NoIncarnation, 0)));
            else
                SetState(SessionToken.Empty);
        }
    }

    private Guid? FindPinnedDeployment() => _pin is { } pin ? _parsedToken.OtherHistory(Guid.Empty, pin.Table.Span) : null;

    private void Join(ByteString table, string token)
    {
        lock (_gate)
            SetState(GetJoined(table, token));
    }

    /// <summary>Returns the session's own state if the token is invalid, or is from another deployment.</summary>
    private SessionToken GetJoined(ByteString table, string token)
    {
        if (!SessionToken.TryParse(token, out SessionToken? other, out _))
            return _parsedToken;
        if (_parsedToken.Find(table.Span) is { } seen && other.OtherHistory(seen.History, table.Span) is not null)
            return _parsedToken;
        return _parsedToken.Join(other).WithinMaxLength();
    }

    private void SetState(SessionToken state)
    {
        string oldToken = _encodedToken;
        _parsedToken = state.WithinMaxLength();
        _encodedToken = _parsedToken.ToString();
        if (_encodedToken != oldToken)
            _onTokenChanged?.Invoke(_encodedToken);
    }
}
