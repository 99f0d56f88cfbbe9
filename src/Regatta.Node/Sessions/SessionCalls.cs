using Google.Protobuf;
using Grpc.Core;
using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;

namespace Regatta.Node;

/// <summary>
/// Runs calls that have a session token. Each gets the revision that the session has seen of its table. If the table's incarnation is
/// another one than the session has seen, the call is refused (G7). Replies and errors have a token that includes what the call has seen.
/// </summary>
/// <param name="isUnderGo">The leader site runs Go Regatta: its groups have other numbers than the ones here.</param>
internal sealed class SessionCalls(ServedTables tables, TableReconciler reconciler, Guid history, bool isUnderGo, CallDeadlines deadlines)
{
    private const string GoOn = $"to continue, use the token in the trailer {SessionToken.MetadataName} of this reply";

    private readonly ParsedTokens _parsed = new();

    public static bool Carries(ServerCallContext context) => context.GetHttpContext().Request.Headers.ContainsKey(SessionToken.MetadataName);

    /// <param name="call">Gets the revision that the session has seen of the table, 0 if none.</param>
    public Task<TReply> RunAsync<TReply>(ByteString table, Func<ulong, Task<TReply>> call, Func<TReply, ResponseHeader> header, ServerCallContext context)
    {
        CallSession session = new(Token(context), context);
        // Fast path: this node has the incarnation that the session has seen.
        return SeenHere(session, table) is { } seen
            ? EndAsync(session, table, Begin(call, seen), header)
            : WaitAndRunAsync(session, table, call, header, context);
    }

    /// <summary>
    /// As <see cref="RunAsync"/>, for a stream of replies that all show the same revision. The token is also sent before the first reply,
    /// for clients that leave the stream early.
    /// </summary>
    public async Task StreamAsync(
        ByteString table, Func<ulong, IServerStreamWriter<RangeResponse>, Task> call, IServerStreamWriter<RangeResponse> replies, ServerCallContext context)
    {
        using CallSession session = new(Token(context), context);
        ulong seen = await SeenAsync(session, table, context);
        try
        {
            await call(seen, new NotingWriter(replies, NoteAsync));
        }
        catch (RecreatedException e)
        {
            session.Token = session.Token.With(table.Span, e.Table);
            throw;
        }

        Task NoteAsync(ResponseHeader header)
        {
            Note(session, table, header);
            return CallEnd.WriteHeadersAsync(context, [session.Token.Entry]);
        }
    }

    private static Task<TReply> Begin<TReply>(Func<ulong, Task<TReply>> call, ulong seen)
    {
        try
        {
            return call(seen);
        }
        catch (Exception e)
        {
            return Task.FromException<TReply>(e);
        }
    }

    private async Task<TReply> WaitAndRunAsync<TReply>(
        CallSession session, ByteString table, Func<ulong, Task<TReply>> call, Func<TReply, ResponseHeader> header, ServerCallContext context)
    {
        ulong seen;
        try
        {
            seen = await SeenAsync(session, table, context);
        }
        catch
        {
            session.Dispose();
            throw;
        }

        return await EndAsync(session, table, Begin(call, seen), header);
    }

    private async Task<TReply> EndAsync<TReply>(CallSession session, ByteString table, Task<TReply> running, Func<TReply, ResponseHeader> header)
    {
        using CallSession ending = session;
        try
        {
            TReply reply = await running;
            Note(session, table, header(reply));
            return reply;
        }
        catch (WrittenException e)
        {
            Note(session, table, e.Header);
            throw;
        }
        catch (RecreatedException e)
        {
            session.Token = session.Token.With(table.Span, e.Table);
            throw;
        }
    }

    /// <summary>The token in the call's metadata.</summary>
    /// <exception cref="RpcException">INVALID_ARGUMENT: the metadata value is no token.</exception>
    public static SessionToken Read(ServerCallContext context) => Read(Values(context));

    private static SessionToken Read(StringValues values)
    {
        SessionToken token = SessionToken.Empty;
        foreach (string? value in values)
        {
            // Proxies may join several headers of the same name with commas.
            foreach (Range part in value.AsSpan().Split(','))
            {
                if (!SessionToken.TryParse(value.AsSpan(part).Trim(), out SessionToken? one, out string? problem))
                    throw Rejection.Invalid($"{SessionToken.MetadataName} is not a session token: {problem}; send the value of the trailer of that name unchanged").ToException();
                token = token.Merge(one);
            }
        }

        return token;
    }

    private static StringValues Values(ServerCallContext context) => context.GetHttpContext().Request.Headers[SessionToken.MetadataName];

    private SessionToken Token(ServerCallContext context)
    {
        StringValues values = Values(context);
        if (values.Count == 1 && _parsed.Find(values[0]) is { } known)
            return known;
        SessionToken token = Read(values);
        if (values.Count == 1)
            _parsed.Keep(values[0], token);
        return token;
    }

    /// <summary>As <see cref="SeenAsync"/>, without waiting; null: the call has to wait, or is refused.</summary>
    private ulong? SeenHere(CallSession session, ByteString name)
    {
        if (Find(name) is not { } table || session.Token.Find(history, name.Span) is not { } seen)
            return null;
        return (seen.Number == table.Incarnation.Number || seen.Number == SeenTable.NoIncarnation) && session.Token.HasRoomFor(history, name.Span) ? (ulong)seen.Revision : null;
    }

    /// <summary>
    /// The revision that the session has seen of the table's current incarnation; 0 if none. Waits until this node knows the incarnation
    /// that the session has seen.
    /// </summary>
    private async ValueTask<ulong> SeenAsync(CallSession session, ByteString name, ServerCallContext context)
    {
        if (!session.Token.HasRoomFor(history, name.Span))
        {
            throw Rejection.Precondition(
                $"the session has seen {session.Token.Count} tables, and its token is full; start a new session, or use one session per task").ToException();
        }

        if (session.Token.Find(history, name.Span) is { Number: > SeenTable.NoIncarnation } seen)
        {
            ServedTable? table = await FindAsync(name, seen, context);
            if (table is null)
                return 0;
            return table.Incarnation.Number == seen.Number
                ? (ulong)seen.Revision
                : throw Refused(session, name, table, "the table that the session has seen was deleted and created again");
        }

        if (session.Token.OtherHistory(history, name.Span) is { } other && Find(name) is { } here)
        {
            throw Refused(
                session, name, here, $"the session has seen the table in the history {other:N}, but here it has the history {history:N}: this is another leader site, or it was created "
                    + "again");
        }

        return 0;
    }

    /// <summary>
    /// Waits until this node's catalogue contains the table that the session has seen, then finds the table by name. Null: it was deleted
    /// or cannot be served, which the call itself reports.
    /// </summary>
    private async ValueTask<ServedTable?> FindAsync(ByteString name, SeenTable seen, ServerCallContext context)
    {
        ServedTable? table = Find(name);
        if (table?.Incarnation.Number >= seen.Number || tables.Closed is not null)
            return table;
        using CallDeadline deadline = deadlines.Start(context);
        try
        {
            // A table that was restored from a backup got its name some time after its group.
            for (long reached = reconciler.Reached; IsComing(name, seen); reached = reconciler.Reached)
                await reconciler.WaitAsync(Math.Max(CatalogueKeys.RevisionOf(seen.Number), reached + 1), deadline.Token);
            return Find(name);
        }
        catch (ObjectDisposedException)
        {
            throw Rejection.Stopping.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            const string Missing = "the session has seen a newer table of that name than this node knows";
            throw deadline.CallerIsGone
                ? deadline.Expired(Missing)
                : new RpcException(new Status(StatusCode.Unavailable, Missing + "; it did not arrive within the deadline"));
        }
    }

    private bool IsComing(ByteString name, SeenTable seen) =>
        !(Find(name)?.Incarnation.Number >= seen.Number) && !reconciler.HasDropped(CatalogueKeys.GroupOf(seen.Number)) && tables.Snapshot.Fault(name.Span) is null;

    private ServedTable? Find(ByteString name) => tables.Snapshot.TryGet(name.Span, out ServedTable? table) ? table : null;

    private RpcException Refused(CallSession session, ByteString name, ServedTable table, string why)
    {
        session.Token = session.Token.Instead(name.Span, new SeenTable(history, table.Incarnation.Number, 0));
        return Rejection.Precondition($"{why}; {GoOn}").ToException();
    }

    private void Note(CallSession session, ByteString name, ResponseHeader header)
    {
        // If the leader site runs Go Regatta, the header's group number is not ours. If the table was deleted meanwhile, it is left out of
        // the token.
        long? number = isUnderGo ? Find(name)?.Incarnation.Number : CatalogueKeys.NumberIn((long)header.ShardId);
        if (number is { } incarnation)
            session.Token = session.Token.With(name.Span, new SeenTable(history, incarnation, (long)header.Revision));
    }

    /// <summary>The session of one call. Adds the token to the trailers when the call ends, successful or not.</summary>
    private sealed class CallSession(SessionToken token, ServerCallContext context) : IDisposable
    {
        public SessionToken Token { get; set; } = token;

        public void Dispose() => context.ResponseTrailers.Add(Token.Entry);
    }

    /// <summary>Forwards messages, and reports the header of the first one.</summary>
    private sealed class NotingWriter(IServerStreamWriter<RangeResponse> inner, Func<ResponseHeader, Task> note) : IServerStreamWriter<RangeResponse>
    {
        private bool _isNoted;

        public WriteOptions? WriteOptions
        {
            get => inner.WriteOptions;
            set => inner.WriteOptions = value;
        }

        public Task WriteAsync(RangeResponse message) => WriteAsync(message, CancellationToken.None);

        public async Task WriteAsync(RangeResponse message, CancellationToken cancellationToken)
        {
            if (!_isNoted)
                await note(message.Header);
            _isNoted = true;
            await inner.WriteAsync(message, cancellationToken);
        }
    }
}
