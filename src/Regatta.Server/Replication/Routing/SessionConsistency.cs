using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Sessions;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Replication.Routing;

/// <summary>
/// Gives client sessions read-your-writes and monotonic reads. A read waits for the revision in the session token, and each reply advances
/// the token. Thread-safe.
/// </summary>
/// <remarks>
/// A call fails and returns a new token if the table was recreated, or if the session's revision was discarded in a recovery or belongs to
/// another ring. A node does that only once it has the session's epoch. Until then the call waits, and fails with the token unchanged.
/// See G3, G4 and G7 in docs/reference/guarantees.md.
/// </remarks>
internal sealed class SessionConsistency(
    ServedTables tables, ReconciledTables reconciled, TableCatalogue catalogue, IReadSources sources, ClientHistoryCheck histories,
    SiteLeadership leadership, CallDeadlinePool deadlines)
{
    private readonly Guid _historyId = catalogue.HistoryId;

    /// <summary>
    /// Starts a call in a session. If the session has seen a newly created or recreated table, waits until that table exists on this node.
    /// </summary>
    /// <returns>The table's revision in the session token, or 0 if the token has none or the call has no session.</returns>
    public ValueTask<long> WaitForSessionTableAsync(Call call, ByteString name) =>
        WaitForSessionTableAsync(call, name, seesLatestRevision: false);

    /// <inheritdoc cref="WaitForSessionTableAsync(Call, ByteString)"/>
    /// <param name="seesLatestRevision">Whether the leader site answers the call at its latest revision, as it does a write.</param>
    public ValueTask<long> WaitForSessionTableAsync(Call call, ByteString name, bool seesLatestRevision) =>
        call.Session is { } session ? ValidateSessionAsync(call, session, name, seesLatestRevision) : default;

    /// <summary>
    /// Refuses a call from another site if the call's session token has the id of a different deployment. The named table does not have to
    /// exist on this node.
    /// </summary>
    public void ThrowIfOtherDeployment(Call call, ByteString name)
    {
        if (!call.IsFromSite || call.Session is not { } session || session.OtherHistory(_historyId, name.Span) is not { } other)
            return;
        call.Session = session.Instead(name.Span, new SeenTable(_historyId, SeenTable.NoIncarnation, 0));
        throw ServerError.FailedPrecondition(
            $"a follower site of deployment {other:N} forwarded this request to the leader site of a different deployment "
            + $"({_historyId:N}); "
            + "the follower site's replication.leader-address may be wrong, or the leader site may have been recreated").ToException();
    }

    /// <summary>
    /// Returns the table's revision in the session token, or 0 if there is none. Does not check whether the table has been recreated since.
    /// </summary>
    public long GetTokenRevision(Call call, ByteString name) => call.Session?.Find(_historyId, name.Span)?.Revision ?? 0;

    /// <summary>
    /// Whether the session can still read from the old copy of a table that a restore has replaced. It can only if it has seen nothing
    /// newer than that copy.
    /// </summary>
    public bool CanReadReplaced(Call call, ByteString name, ServedTable replaced)
    {
        if (call.Session is not { } session)
            return true;
        if (HasMissedPromotion(name, session))
            return false;
        if (session.Find(_historyId, name.Span) is { } seen)
            return session.FindLowest(_historyId, name.Span) is null && IsInHistory(seen, replaced);
        return session.HasRoomFor(_historyId, name.Span) && !session.MayHaveDropped(_historyId, name.Span)
            && session.OtherHistory(_historyId, name.Span) is null;
    }

    public void Record(Call call, ByteString name, in ReplyHeader header)
    {
        if (call.Session is not { } session || IncarnationOf(name, header) is not { } incarnation)
            return;
        SeenTable seen = new(_historyId, incarnation.Number, header.Revision) { Epoch = header.ForcedEpoch };
        call.Session = session.With(name.Span, seen);
    }

    /// <summary>Whether the session has seen more of the table than this node has.</summary>
    public bool IsAheadOfNode(Call call, ByteString name, ServedTable table) => call.Session?.Find(_historyId, name.Span) is { } seen
        && (seen.Epoch > table.ForcedEpoch || seen.Revision > sources.LatestHeader(table).Revision);

    /// <summary>Null if the table that produced the reply has since been deleted.</summary>
    public Incarnation? IncarnationOf(ByteString name, in ReplyHeader header)
    {
        // header.GroupId normally encodes the table's incarnation. An upstream without group ids sends its shard id instead, so use the
        // incarnation of this node's copy of the table.
        ServedTable? table = tables.Find(name);
        bool isShardId = catalogue.UpstreamKind.RepliesWithGroupIds
            ? table?.GoShardId == header.GroupId
            : table?.Predecessor?.Group.GroupId != header.GroupId;
        long? number = isShardId ? table?.Incarnation.Number : CatalogueKeys.ToIncarnationNumber(header.GroupId);
        return number is { } value ? new Incarnation(_historyId, value) : null;
    }

    /// <summary>
    /// Throws if a history break might have discarded the given revision. Call this after waiting for a revision or for a leader site,
    /// because a break can happen during the wait.
    /// </summary>
    /// <exception cref="ServerException">
    /// The revision might have been discarded, or comes from another ring's copy of a staged table.
    /// </exception>
    public void ThrowIfDiscarded(Call call, ByteString name, long revision)
    {
        if (revision > 0 && tables.Find(name) is { } table)
            ThrowIfDiscarded(call, name, table, revision);
    }

    /// <summary>
    /// Throws if a history break might have discarded any revision that the read depends on, such as the last one that its session saw.
    /// Each revision is checked, because the highest can be valid even though a lower one was discarded.
    /// </summary>
    public void ThrowIfDiscarded(Call call, ByteString name, in FreshnessRequirement read)
    {
        ThrowIfDiscarded(call, name, read.SessionRevision);
        ThrowIfDiscarded(call, name, read.RequestedMinRevision);
        if (read.MinRevision > Math.Max(read.SessionRevision, read.RequestedMinRevision))
            ThrowIfDiscarded(call, name, read.MinRevision);
    }

    public void ThrowIfReplaced(Call call, ByteString name, ServedTable table)
    {
        if (call.Session?.Find(_historyId, name.Span) is not { Number: > SeenTable.NoIncarnation } seen
            || seen.Number == table.Incarnation.Number)
            return;
        string cause = table.Incarnation.Number > seen.Number ? "deleted and created again" : "discarded in a recovery";
        throw ResetAndRefuse(call, name, table, $"the table that the session has seen was {cause}");
    }

    private async ValueTask<long> ValidateSessionAsync(Call call, SessionToken session, ByteString name, bool seesLatestRevision)
    {
        if (!session.HasRoomFor(_historyId, name.Span))
            session = MakeRoom(call, session, name);
        if (HasMissedRecovery(name, session))
            await WaitForRecoveryAsync(call, name, session);
        if (session.MayHaveDropped(_historyId, name.Span))
            session = await ResumeDroppedTableAsync(call, session, name, seesLatestRevision);
        SeenTable? entry = session.Find(_historyId, name.Span);
        if (entry is { Number: > SeenTable.NoIncarnation } seen)
        {
            // Do not throw here if the table was deleted or cannot be served. The read or write that follows reports that error.
            if (await FindAsync(call, name, seen.Number) is not { } table)
                return catalogue.IsRecreatedSinceDeletion(name.DecodeName(), seen.Revision) ? seen.Revision : 0;
            ThrowIfReplaced(call, name, table);
            ThrowIfDiscarded(call, name, table, seen.Revision);
            if (session.FindLowest(_historyId, name.Span) is { } lowest)
                await CheckMergedAsync(call, name, table, lowest, seen);
            return seen.Revision;
        }

        if (entry is null && session.OtherHistory(_historyId, name.Span) is { } other && tables.Find(name) is { } local)
            throw RefuseOtherDeployment(call, name, local, other);
        return entry?.Revision ?? 0;
    }

    private SessionToken MakeRoom(Call call, SessionToken session, ByteString name)
    {
        if (session.HasLowestRevisions)
            session = tables.Snapshot.Tables.Aggregate(session, DropLowestRevisionIfSafe);
        session = session.WithRoomFor(_historyId, name.Span);
        if (session.HasRoomFor(_historyId, name.Span))
            return call.Session = session;
        // No node would accept the token, so the client keeps the ones that it has.
        call.Session = null;
        throw ServerError.FailedPrecondition("the session has seen too many deployments; start a new session").ToException();
    }

    /// <summary>
    /// The token no longer says which revision the session has seen. But the leader site had committed it before this call, so this node
    /// has it once it has caught up.
    /// </summary>
    private async Task<SessionToken> ResumeDroppedTableAsync(Call call, SessionToken session, ByteString name, bool seesLatestRevision)
    {
        long epoch = histories.GetEpoch(name);
        if (!call.IsFromSite && session.FindDroppedEpoch(_historyId) < epoch)
        {
            call.Session = session.WithDroppedEpoch(_historyId, epoch);
            throw ServerError.FailedPrecondition(
                "a forced promotion may have discarded writes that the session has seen, and it has used too many tables to tell; "
                + $"start a new session, or continue with the session token from this reply's gRPC trailer {SessionToken.MetadataName}")
                .ToException();
        }

        if (seesLatestRevision)
            return session;
        using CallDeadline deadline = deadlines.StartWait(call);
        await histories.CatchUpAsync(name, "the session has used too many tables to remember their revisions", deadline);
        if (tables.Find(name) is { } table)
            Record(call, name, sources.LatestHeader(table));
        return call.Session!;
    }

    /// <summary>The error tells a client that keeps a copy of the table whether this table descends from that copy's source.</summary>
    private ServerException RefuseOtherDeployment(Call call, ByteString name, ServedTable table, Guid other)
    {
        bool isRestored = TableLineage.Find(catalogue, table)?.Deployments.Contains(other) == true;
        string cause = isRestored
            ? "the table was restored from a backup of the deployment that the session has seen"
            : "the session token is from another deployment, or the leader site was created again";
        ServerError error =
            ResetAndRefuse(call, name, table, $"{cause} (the token has deployment id {other:N}, but this site has {_historyId:N})").Error;
        if (isRestored)
            return error.With(ErrorDetails.RestoredFromKey, other.ToString("N")).ToException();
        return (error with { Kind = ErrorKind.OtherDeployment }).ToException();
    }

    /// <summary>
    /// Checks a session that the client made by combining several session tokens. Refuses it if a history break lies between the tokens'
    /// revisions, because the older tokens might refer to lost writes.
    /// </summary>
    private async Task CheckMergedAsync(Call call, ByteString name, ServedTable table, long lowest, SeenTable seen)
    {
        ITableGroup group = sources.GetReadSource(table).Group;
        using CallDeadline deadline = deadlines.Start(call);
        await ReadFreshnessGate.WaitForRevisionAsync(seen.Revision, group, deadline);
        if (!IsHistoryUnbroken(group.Reader, lowest, seen.Revision))
            throw ResetAndRefuse(
                call, name, table, "some of the session tokens that you combined are from before a recovery, which may have "
                    + "discarded their writes");
        call.Session = call.Session!.Instead(name.Span, seen);
    }

    /// <summary>
    /// Shortens a token that was merged from several sessions. Such a token keeps a table's lowest revision as well as its highest, because
    /// a history break between the two could have discarded the lowest. If this node knows that there was no such break, it drops the
    /// lowest revision from the token.
    /// </summary>
    private SessionToken DropLowestRevisionIfSafe(SessionToken session, ServedTable table)
    {
        byte[] name = Encoding.UTF8.GetBytes(table.Name);
        if (session.FindLowest(_historyId, name) is { } lowest && session.Find(_historyId, name) is { } seen
            && seen.Number == table.Incarnation.Number
            && IsHistoryUnbroken(sources.GetReadSource(table).Group.Reader, lowest, seen.Revision))
            return session.Instead(name, seen);
        return session;
    }

    private static bool IsHistoryUnbroken(ITableReader table, long lowest, long highest)
    {
        if (table.Revision < highest)
            return false;
        HistoryBreak latest = table.Break;
        long precedingBreak = highest < latest.Revision ? latest.EarlierBreakRevision : latest.Revision;
        return lowest >= precedingBreak;
    }

    private bool IsInHistory(in SeenTable seen, ServedTable table)
    {
        ServedTable source = sources.GetReadSource(table);
        return seen.Number == table.Incarnation.Number
            && source.Group.Reader.RevisionScheme.OwnsRevision(seen.Revision)
            && catalogue.Judge(source, new ClientPosition(seen.Revision) { Epoch = seen.Epoch }) == PositionVerdict.Present;
    }

    /// <summary>Whether the session has seen a recovery that this node has not. The node must then neither serve nor restart it.</summary>
    private bool HasMissedRecovery(ByteString name, SessionToken session)
    {
        if (HasMissedPromotion(name, session))
            return true;
        if (session.Find(_historyId, name.Span) is not { Number: > SeenTable.NoIncarnation } seen)
            return false;
        long epoch = histories.GetEpoch(name);
        if (seen.Epoch != epoch)
            return seen.Epoch > epoch;
        if (tables.Find(name) is not { } table)
            return false;

        // A start from copied data directories makes a break, but begins no epoch. It can also bring back an older incarnation.
        long newest = Math.Max(table.FirstRevision, table.Group.Reader.Revision);
        if (table.Incarnation.Number > seen.Number)
            return table.FirstRevision > 0 && seen.Revision > newest;
        // At a follower site such a gap can be lag, and the call might be forwarded. The rings of a staged table also leave gaps.
        bool isComparable = leadership.IsLeaderSite && !table.Group.Reader.RevisionScheme.IsStaged;
        return isComparable && HistoryBreak.GapImpliesBreak(newest, seen.Revision);
    }

    /// <summary>A promotion changes the history of every table, so it does not matter in which one the session has seen it.</summary>
    private bool HasMissedPromotion(ByteString name, SessionToken session)
    {
        long latest = session.FindLatestEpoch(_historyId);
        // A table can enter an epoch before the catalogue does.
        return latest > catalogue.FindForcedEpoch(catalogue.Epoch.Number) && latest > histories.GetEpoch(name);
    }

    private async Task WaitForRecoveryAsync(Call call, ByteString name, SessionToken session)
    {
        using CallDeadline deadline = deadlines.StartWait(call);
        await histories.WaitForRecoveryAsync(name, () => !HasMissedRecovery(name, session), deadline);
    }

    private async ValueTask<ServedTable?> FindAsync(Call call, ByteString name, long number)
    {
        ServedTable? table = tables.Find(name);
        if (table?.Incarnation.Number >= number || tables.CloseError is not null)
            return table;
        // Do not wait for a table that was created under a former leader site. If the catalogue lacks it now, it will never appear.
        if (CatalogueKeys.EpochOf(number) < catalogue.Epoch.Number && reconciled.IsCurrent)
            return tables.Find(name);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await reconciled.WaitForTableAsync(name, number, deadline.Token);
            return tables.Find(name);
        }
        catch (TableClosedException)
        {
            throw ServerError.Stopping.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrivedError("the session has seen a newly created table of that name, which this node does not have yet");
        }
    }

    /// <summary>Checks a revision against the history of the given table, which can be one that a restore has replaced.</summary>
    public void ThrowIfDiscarded(Call call, ByteString name, ServedTable table, long revision)
    {
        ReadRedirect? redirect = sources.FindRedirect(table);
        // The target of a redirect has its own revisions, so the check below needs the target's data. Skip it if this node lacks that data,
        // or cannot tell which target the client uses.
        if (redirect is not null && (call.IsFromSite || redirect.IsAwaitingTarget(revision)))
            return;
        ServedTable source = redirect?.Source ?? table;
        ITableReader reader = source.Group.Reader;
        SeenTable? seen = call.Session?.Find(_historyId, name.Span);
        bool isSessionRevision = seen?.Revision == revision;
        ClientPosition position = new(revision) { Epoch = isSessionRevision ? seen!.Value.Epoch : null };
        string reason;
        if (catalogue.Judge(source, position) == PositionVerdict.Discarded)
        {
            reason = $"revision {revision} may have been discarded in a history break (for example, a forced promotion): "
                + $"the table continues at revision {reader.Break.Revision}";
        }
        else if (redirect?.IsForeignRevision(revision) == true)
        {
            reason = $"revision {revision} is from {redirect.ForeignOrigin}";
        }
        else
        {
            return;
        }

        // The rejected revision came either from the session token or from the request's min_revision. Reset the session only in the first
        // case.
        if (isSessionRevision)
            throw ResetAndRefuse(call, name, table, reason);
        throw ServerError.FailedPrecondition($"{reason}; repeat the read without min_revision").ToException();
    }

    private ServerException ResetAndRefuse(Call call, ByteString name, ServedTable table, string reason)
    {
        ServedTable source = call.IsFromSite ? table : sources.GetReadSource(table);
        long breakRevision = source.Group.Reader.Break.Revision;
        SeenTable restart = new(_historyId, table.Incarnation.Number, breakRevision)
        {
            Epoch = Math.Max(table.ForcedEpoch, source.ForcedEpoch),
        };
        call.Session = call.Session!.Instead(name.Span, restart);
        return ServerError.FailedPrecondition(
            $"{reason}; start a new session. To reset the session for this table only, "
                + $"continue with the session token from this reply's gRPC trailer {SessionToken.MetadataName}")
            .ToException();
    }
}
