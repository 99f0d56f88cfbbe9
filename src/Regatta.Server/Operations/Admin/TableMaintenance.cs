using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Events;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.State;
using FollowingResponse = Regatta.Protocol.V1Ext.FollowingResponse;

namespace Regatta.Server.Operations.Admin;

/// <param name="StoreBytes">Estimated bytes on disk and in write buffers.</param>
/// <param name="Fault">The reason why the table is out of service, or null if it is healthy.</param>
internal sealed record TableHealth(ReplyHeader Header, long CommitIndex, long AppliedIndex, long StoreBytes, string? Fault);

/// <summary>Serves the operators' calls for a table. Thread-safe.</summary>
internal sealed class TableMaintenance(
    Authorizer access, ServedTables tables, WriteGate gate, INodeAdminClient site, ReplicaHashComparison comparison,
    ChosenLeaders chosenLeaders, ReplicationAdmin following, IGroupHost groups, IReadSources sources, CallDeadlinePool deadlines,
    TimeProvider time)
{
    private const int DiscardedWritesPerPage = 1000;

    // How often to resend a request to replace a table with the leader site's copy. The request is lost if the table's Raft leader changes.
    private static readonly TimeSpan AdoptRetryInterval = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan AdoptStallTimeout = TimeSpan.FromSeconds(10);

    // Serializes reads of quarantined table data, which only one reader can open at a time.
    private SemaphoreSlim QuarantineReadLock { get; } = new(1);

    /// <summary>The caller is responsible for authorization.</summary>
    public async Task<ReplyHeader> GetHeaderAsync(Call call, ByteString name) =>
        sources.LatestHeader(await GetInitializedTableAsync(call, name));

    /// <summary>For etcd calls that are no-ops in Regatta, but need the same rights as in etcd.</summary>
    /// <param name="needsAdmin">If false, any authenticated caller is allowed.</param>
    public Task<ReplyHeader> AuthorizeAndGetHeaderAsync(Call call, ByteString name, bool needsAdmin)
    {
        if (needsAdmin)
            access.Authorize(call, RequiredAccess.Admin(name.DecodeName()));
        else
            access.AuthorizeListing(call);
        return GetHeaderAsync(call, name);
    }

    /// <summary>Open to any authenticated caller.</summary>
    public async Task<TableHealth> GetHealthAsync(Call call, ByteString name)
    {
        access.AuthorizeListing(call);
        ServedTable table = await GetInitializedTableAsync(call, name);
        GroupStatus status = table.Group.Status;
        return new TableHealth(sources.LatestHeader(table), status.CommitIndex, status.Applied.Index, status.StoreBytes, status.Fault);
    }

    /// <summary>The hash of a revision is the same on all nodes of all sites.</summary>
    /// <param name="revision">The revision to hash, or 0 or less for the newest.</param>
    public async Task<(ReplyHeader Header, ChainHashLookup Chain)> GetChainHashAsync(Call call, ByteString name, long revision)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name.DecodeName()));
        ServedTable table = await GetInitializedTableAsync(call, name);
        ReplyHeader newest = sources.LatestHeader(table);
        ITableReader reader = sources.GetReadSource(table).Group.Reader;
        if (!reader.RevisionScheme.OwnsRevision(revision))
            throw ServerError.OtherRing(revision).ToException();
        if (revision > newest.Revision)
            throw RaftErrors.FromRefusal(TxnRefusal.FutureRevision).ToException();
        ChainHashLookup read = reader.ReadChainHash(reader.RevisionScheme.ToStoredRevision(revision > 0 ? revision : newest.Revision));
        bool isBeforeBreak = revision > 0 && revision < reader.Break.Revision;
        if (read.Found && !isBeforeBreak)
            return (newest, read);
        throw RaftErrors.FromRefusal(TxnRefusal.Compacted).ToException();
    }

    /// <summary>Collects a table's hashes at one revision from all nodes of the site.</summary>
    /// <param name="revision">The revision to hash, or 0 for the newest.</param>
    public async Task<(ReplyHeader Header, ReplicaHashes[] Nodes)> HashAsync(Call call, ByteString name, ulong revision)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name.DecodeName()));
        ServedTable table = GetTable(name);
        if (revision > long.MaxValue)
            throw ServerError.Invalid("revision must be at most 2^63-1").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        using CallDeadline? waitDeadline = deadlines.IsLongCall(call) ? deadlines.StartWait(call) : null;
        ReplicaHashes[] nodes;
        if (revision == 0)
            nodes = await comparison.CompareLatestAsync(table, waitDeadline, deadline);
        else
            nodes = await comparison.CompareAtAsync(table, (long)revision, waitDeadline, deadline.Token);
        if (deadline.IsCancelledByCaller)
            throw deadline.ExpiredError("the table could not be hashed completely in time");
        // If no node answered, there is nothing to compare: report the first node's reason.
        ReplicaHashes reference = nodes.FirstOrDefault(static node => node.Failure is null) ?? throw nodes[0].Failure!.ToException();
        return (table.Header(reference.Revision), nodes);
    }

    public async Task<ReplyHeader> MoveLeaderAsync(Call call, ByteString name, ulong nodeId)
    {
        access.Authorize(call, RequiredAccess.Admin(name.DecodeName()));
        ServedTable table = GetTable(name);
        if (!site.Members.Contains((long)nodeId))
        {
            throw new ServerException(
                ErrorKind.NodeNotFound, $"node_id {nodeId} is not a node of this site; its nodes are {string.Join(", ", site.Members)}");
        }

        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            if (await site.MoveLeaderAsync(table, (long)nodeId, deadline.Token) is { } error)
                throw error.ToException();
            await chosenLeaders.RecordAsync(table.Group.GroupId, (long)nodeId);
            return sources.LatestHeader(table);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError($"node {nodeId} may still become the leader; check with `regatta table list --raft`");
        }
    }

    public async Task<FollowingResponse> GetReplicationStatusAsync(Call call)
    {
        access.AuthorizeListing(call);
        tables.ThrowIfClosed();
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            return await following.GetSiteStatusAsync(deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError("the other nodes of the site have not answered");
        }
    }

    /// <summary>Replaces this follower site's copy of a table with the leader site's copy.</summary>
    /// <param name="waitForCompletion">False to return once the replacement has been requested.</param>
    /// <returns>A header with the table's revision before the replacement.</returns>
    public async Task<ReplyHeader> AdoptLeaderSiteCopyAsync(Call call, ByteString name, bool waitForCompletion)
    {
        access.Authorize(call, RequiredAccess.Admin(name.DecodeName()));
        access.CheckTablesToken(call);
        ServedTable table = GetTable(name);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await table.Group.ReadBarrierOrThrowAsync(deadline);
            long revision = table.Group.Reader.Revision;
            ServerError? error = await following.AdoptLeaderCopyAsync(table, call.IsDryRun, deadline.Token);
            if (error is not null)
                throw error.ToException();
            call.EndIfDryRun();
            for (int failedChecks = 0; waitForCompletion && table.Group.Reader.Revision == revision;)
            {
                await Task.Delay(AdoptRetryInterval, time, deadline.Token);
                await table.Group.ReadBarrierOrThrowAsync(deadline);
                if (table.Group.Reader.Revision != revision)
                    break;
                string? obstacle = await following.RetryAdoptAsync(table, deadline.Token);
                // Each new attempt looks like progress for a moment, so one good check does not reset the count.
                failedChecks = Math.Max(0, failedChecks + (obstacle is null ? -1 : 1));
                if (failedChecks * AdoptRetryInterval > AdoptStallTimeout)
                {
                    throw ServerError.FailedPrecondition(
                        $"table '{table.Name}' cannot be fetched now ({obstacle}). It may still be adopted; check with `regatta status`")
                        .ToException();
                }
            }

            return table.Header(revision);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(
                call.IsDryRun ? "the dry run did not finish" : "the table may still be adopted; check with `regatta status`");
        }
    }

    /// <summary>Returns, in pages, the writes that this node discarded because a new leader site, or restored disks, lacked them.</summary>
    /// <param name="name">The table's name, or empty for all tables.</param>
    /// <returns>A page has <c>IsIncomplete</c> set if compaction has removed some of its table's discarded changes.</returns>
    public async IAsyncEnumerable<(string Table, WatchEvent[] Writes, bool IsIncomplete)> ReadDiscardedWritesAsync(Call call, string name)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.ReadAll(name.Length > 0 ? name : AccessRule.AllTables));
        IEnumerable<ReplacedCopy> states = groups.ReplacedCopies
            .Where(static state => state.History.Epoch > 0 || state.History.HasLostRevisions)
            .Where(state => name.Length == 0 || state.History.Table == name || StagedTableNames.TableOf(state.History.Table) == name
                || state.GroupId == CatalogueKeys.CatalogueGroupId)
            .OrderBy(static state => state.History.Table, StringComparer.Ordinal)
            .ThenBy(static state => state.History.FirstRevision);
        await QuarantineReadLock.WaitAsync(call.Cancellation);
        try
        {
            foreach (ReplacedCopy state in states)
            {
                using IDisposable handle = groups.OpenReplacedCopy(state, out ITableReader table);
                (long first, long last) = (state.History.FirstRevision, state.History.LastRevision);
                long firstRetained = DiscardedWriteReader.FirstRetainedRevision(table, first);
                IEnumerable<WatchEvent> changes =
                    DiscardedWriteReader.ReadLiveKeys(table, first, firstRetained - 1)
                        .Concat(DiscardedWriteReader.Read(table, firstRetained, last));
                bool isCatalogue = state.GroupId == CatalogueKeys.CatalogueGroupId;
                if (isCatalogue)
                    changes = DiscardedCatalogueChanges.Describe(table, changes, name, access.Allows(call, RequiredAccess.SiteAdmin));
                foreach (WatchEvent[] writes in changes.Chunk(DiscardedWritesPerPage).DefaultIfEmpty([]))
                {
                    reauthorize();
                    yield return (isCatalogue ? LeaderSiteTables.CatalogueTableName : state.History.Table, writes, firstRetained > first);
                }
            }
        }
        finally
        {
            QuarantineReadLock.Release();
        }
    }

    private ServedTable GetTable(ByteString name)
    {
        RequestValidation.ThrowIfTableNameEmpty(name);
        return tables.GetEvenIfSyncing(name);
    }

    private async Task<ServedTable> GetInitializedTableAsync(Call call, ByteString name)
    {
        RequestValidation.ThrowIfTableNameEmpty(name);
        ServedTable table = tables.FindReplaced(name) ?? tables.Get(name);
        using CallDeadline deadline = deadlines.Start(call);
        if (call.HasEtcdSemantics)
            await gate.EnsureFirstRevisionAsync(table, deadline);
        return table;
    }
}
