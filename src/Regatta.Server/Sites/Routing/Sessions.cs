using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Sessions;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Lifecycle;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Sites.Routing;

/// <summary>
/// Gives client sessions read-your-writes and monotonic reads. A read waits for the revision in the session token, and each reply advances
/// the token. Thread-safe.
/// </summary>
/// <remarks>
/// A call fails and returns a new token if the table was recreated, or if the session's revision was discarded in a recovery or belongs to
/// another ring. See G3, G4 and G7 in docs/reference/guarantees.md.
/// </remarks>
internal sealed class Sessions(
    ServedTables tables, TableReconciler reconciler, TableCatalogue catalogue, RingAlias alias, CallDeadlines deadlines, TimeProvider time)
{
    private readonly Guid _history = catalogue.History;

    /// <summary>
    /// Starts a call in a session. If the session has seen a newly created or recreated table, waits until that table exists on this node.
    /// </summary>
    /// <returns>The table's revision in the session token, or 0 if the token has none or the call has no session.</returns>
    public ValueTask<long> BeginAsync(Call call, ByteString name) => call.Session is { } session ? SeenAsync(call, session, name) : default;

    /// <summary>
    /// Refuses a call from another site if the call's session token has the id of a different deployment. The named table does not have to
    /// exist on this node.
    /// </summary>
    public void ThrowIfOtherHistory(Call call, ByteString name)
    {
        if (!call.IsFromSite || call.Session is not { } session || session.OtherHistory(_history, name.Span) is not { } other)
            return;
        call.Session = session.Instead(name.Span, new SeenTable(_history, SeenTable.NoIncarnation, 0));
        throw ServerError.Precondition(
            $"a follower site of deployment {other:N} forwarded this request to the leader site of a different deployment ({_history:N}); "
            + "the follower site's replication.leader-address may be wrong, or the leader site may have been recreated").ToException();
    }

    /// <summary>
    /// Returns the table's revision in the session token, or 0 if there is none. Does not check whether the table has been recreated since.
    /// </summary>
    public long Claimed(Call call, ByteString name) => call.Session?.Find(_history, name.Span)?.Revision ?? 0;

    /// <summary>
    /// Whether the session can still read from the old copy of a table that a restore has replaced. It can only if it has seen nothing
    /// newer than that copy.
    /// </summary>
    public bool Allows(Call call, ByteString name, ServedTable replaced) => call.Session is not { } session
        || (session.Find(_history, name.Span) is { } seen
            ? seen.Number == replaced.Incarnation.Number && session.FindLowest(_history, name.Span) is null
                && alias.Serving(replaced).Group.Reader is var reader
                && seen.Revision <= reader.Revision && !reader.MayHaveGivenUp(seen.Revision) && reader.Staging.Owns(seen.Revision)
            : session.HasRoomFor(_history, name.Span) && session.OtherHistory(_history, name.Span) is null);

    /// <summary>Records a reply's table and revision in the call's session, if the call has one.</summary>
    public void Note(Call call, ByteString name, in ReplyHeader header)
    {
        if (call.Session is { } session && IncarnationOf(name, header) is { } incarnation)
            call.Session = session.With(name.Span, new SeenTable(_history, incarnation.Number, header.Revision));
    }

    /// <summary>Returns the incarnation of the table that produced a reply, or null if the table has since been deleted.</summary>
    public Incarnation? IncarnationOf(ByteString name, in ReplyHeader header)
    {
        // header.GroupId normally encodes the table's incarnation. In a reply from Go Regatta it holds a shard id instead, so use the
        // incarnation of this node's copy of the table.
        ServedTable? table = tables.Find(name);
        bool isOfGo = catalogue.FollowsGoRegatta ? table?.Replaced?.Group.GroupId != header.GroupId : table?.GoShard == header.GroupId;
        long? number = isOfGo ? table?.Incarnation.Number : CatalogueKeys.NumberIn(header.GroupId);
        return number is { } known ? new Incarnation(_history, known) : null;
    }

    /// <summary>
    /// Throws if a history break might have discarded the given revision. Call this after waiting for a revision or for a leader site,
    /// because a break can happen during the wait.
    /// </summary>
    /// <exception cref="ServerException">
    /// The revision might have been discarded, or comes from another ring's copy of a staged table.
    /// </exception>
    public void ThrowIfGivenUp(Call call, ByteString name, long revision)
    {
        if (revision > 0 && tables.Find(name) is { } table)
            ThrowIfGivenUp(call, name, table, revision);
    }

    /// <summary>
    /// Throws if a history break might have discarded any revision that the read depends on, such as the last one that its session saw.
    /// Each revision is checked, because the highest can be valid even though a lower one was discarded.
    /// </summary>
    public void ThrowIfGivenUp(Call call, ByteString name, in Recency read)
    {
        ThrowIfGivenUp(call, name, read.SeenRevision);
        ThrowIfGivenUp(call, name, read.NamedRevision);
        if (read.MinRevision > Math.Max(read.SeenRevision, read.NamedRevision))
            ThrowIfGivenUp(call, name, read.MinRevision);
    }

    /// <summary>Refuses the call if its session has seen a different table under this name.</summary>
    public void ThrowIfReplaced(Call call, ByteString name, ServedTable table)
    {
        if (call.Session?.Find(_history, name.Span) is not { Number: > SeenTable.NoIncarnation } seen
            || seen.Number == table.Incarnation.Number)
            return;
        string fate = table.Incarnation.Number > seen.Number ? "deleted and created again" : "discarded in a recovery";
        throw Refused(call, name, table, $"the table that the session has seen was {fate}");
    }

    private async ValueTask<long> SeenAsync(Call call, SessionToken session, ByteString name)
    {
        if (!session.HasRoomFor(_history, name.Span))
            call.Session = session = tables.Snapshot.Tables.Aggregate(session, WithoutNeedlessNote);
        if (!session.HasRoomFor(_history, name.Span))
        {
            // If the client sent several session tokens, the merged token can be too long for any node to accept. In that case, return no
            // token, so that the client keeps the ones it has.
            if (session.ToString().Length > SessionToken.MaxLength)
                call.Session = null;
            throw ServerError.Precondition(
                $"the session has seen {session.Count} tables, and its token cannot track any more; start a new session, "
                    + "or use one session per task")
                    .ToException();
        }

        SeenTable? found = session.Find(_history, name.Span);
        if (found is { Number: > SeenTable.NoIncarnation } seen)
        {
            if (IsUndone(tables.Find(name), seen))
                await AwaitRecoveryAsync(call, name, seen);
            // Do not throw here if the table was deleted or cannot be served. The read or write that follows reports that error.
            if (await FindAsync(call, name, seen.Number) is not { } table)
                return catalogue.IsAfterDeletion(name.ToStringUtf8(), seen.Revision) ? seen.Revision : 0;
            ThrowIfReplaced(call, name, table);
            ThrowIfGivenUp(call, name, table, seen.Revision);
            if (session.FindLowest(_history, name.Span) is { } lowest)
                await CheckJoinedAsync(call, name, table, lowest, seen);
            return seen.Revision;
        }

        if (found is null && session.OtherHistory(_history, name.Span) is { } other && tables.Find(name) is { } here)
        {
            throw Refused(
                call, name, here,
                "the session token is from another deployment, or the leader site was created again "
                + $"(the token has deployment id {other:N}, but this site has {_history:N})");
        }

        return found?.Revision ?? 0;
    }

    /// <summary>
    /// Checks a session that the client made by combining several session tokens. Refuses it if a history break lies between the tokens'
    /// revisions, because the older tokens might refer to lost writes.
    /// </summary>
    private async Task CheckJoinedAsync(Call call, ByteString name, ServedTable table, long lowest, SeenTable seen)
    {
        ITableGroup group = alias.Serving(table).Group;
        using CallDeadline deadline = deadlines.Start(call);
        await Freshness.RevisionAsync(seen.Revision, group, deadline);
        if (!IsUnbroken(group.Reader, lowest, seen.Revision))
            throw Refused(call, name, table, "some of the session tokens that you combined are from before a recovery, which may have "
                + "discarded their writes");
        call.Session = call.Session!.Instead(name.Span, seen);
    }

    /// <summary>
    /// Shortens a token that was merged from several sessions. Such a token keeps a table's lowest revision as well as its highest, because
    /// a history break between the two could have discarded the lowest. If this node knows that there was no such break, it drops the
    /// lowest revision from the token.
    /// </summary>
    private SessionToken WithoutNeedlessNote(SessionToken session, ServedTable table)
    {
        byte[] name = Encoding.UTF8.GetBytes(table.Name);
        return session.FindLowest(_history, name) is { } lowest && session.Find(_history, name) is { } seen
            && seen.Number == table.Incarnation.Number && IsUnbroken(alias.Serving(table).Group.Reader, lowest, seen.Revision)
                ? session.Instead(name, seen)
                : session;
    }

    /// <summary>Whether the table has reached <paramref name="highest"/>, with no history break after <paramref name="lowest"/>.</summary>
    private static bool IsUnbroken(ITableReader table, long lowest, long highest) =>
        table.Revision >= highest && table.Break is var latest && lowest >= (highest < latest.Revision ? latest.Earlier : latest.Revision);

    /// <summary>
    /// Whether the session has seen a recovery that brought back an older incarnation of the table, and this node has not.
    /// </summary>
    /// <remarks>
    /// For example, a table is deleted and created again, and then a forced promotion loses both changes. The old incarnation is back, and
    /// its revisions jump ahead. The session therefore has an older incarnation than this node, but a higher revision.
    /// </remarks>
    private static bool IsUndone(ServedTable? table, in SeenTable seen) => table is { First: > 0 } && table.Incarnation.Number > seen.Number
        && seen.Revision > Math.Max(table.First, table.Group.Reader.Revision);

    private async Task AwaitRecoveryAsync(Call call, ByteString name, SeenTable seen)
    {
        bool IsKnown(NextChange next)
        {
            next.Of(tables.Published);
            return tables.Find(name) is { } table && !IsUndone(table, seen);
        }

        using CallDeadline deadline = deadlines.Start(call);
        if (!await NextChange.TryUntilAsync(IsKnown, time, deadline.Token))
            throw deadline.NotArrived(
                "the session has seen the table after a recovery or forced promotion that has not reached this node yet");
    }

    private async ValueTask<ServedTable?> FindAsync(Call call, ByteString name, long number)
    {
        ServedTable? table = tables.Find(name);
        if (table?.Incarnation.Number >= number || tables.Closed is not null)
            return table;
        // Do not wait for a table that was created under a former leader site. If the catalogue lacks it now, it will never appear.
        if (CatalogueKeys.EpochOf(number) < catalogue.Epoch.Number && reconciler.IsCurrent)
            return tables.Find(name);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await reconciler.WaitForTableAsync(name, number, deadline.Token);
            return tables.Find(name);
        }
        catch (TableClosedException)
        {
            throw ServerError.Stopping.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrived("the session has seen a newly created table of that name, which this node does not have yet");
        }
    }

    private void ThrowIfGivenUp(Call call, ByteString name, ServedTable table, long revision)
    {
        RingChoice? choice = alias.Resolve(table);
        // Each ring of a staged table has its own revisions, so the check below needs the data of the client's ring. Skip it if this node
        // lacks that data, or cannot tell which ring the client uses.
        if (choice is not null && (call.IsFromSite || choice.Awaits(revision)))
            return;
        ITableReader reader = (choice?.Source ?? table).Group.Reader;
        string? why = reader.MayHaveGivenUp(revision)
            ? $"revision {revision} may have been discarded in a history break (for example, a forced promotion): "
                + $"the table continues at revision {reader.Break.Revision}"
            : choice?.IsForeign(revision) == true ? $"revision {revision} is from another ring, and "
                + "this site may serve a different release"
            : null;
        if (why is null)
            return;
        // The rejected revision came either from the session token or from the request's min_revision. Reset the session only in the first
        // case.
        throw Claimed(call, name) == revision
            ? Refused(call, name, table, why)
            : ServerError.Precondition($"{why}; repeat the read without min_revision").ToException();
    }

    private ServerException Refused(Call call, ByteString name, ServedTable table, string why)
    {
        ServedTable source = call.IsFromSite ? table : alias.Serving(table);
        SeenTable restart = new(_history, table.Incarnation.Number, source.Group.Reader.Break.Revision);
        call.Session = call.Session!.Instead(name.Span, restart);
        return ServerError.Precondition(
            $"{why}; start a new session. To reset the session for this table only, "
                + $"continue with the session token from this reply's gRPC trailer {SessionToken.MetadataName}")
            .ToException();
    }
}
