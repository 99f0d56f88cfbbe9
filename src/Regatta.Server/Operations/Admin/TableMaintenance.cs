using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Replication.Watch;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Members;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.State;
using FollowingResponse = Regatta.Protocol.V1Ext.FollowingResponse;

namespace Regatta.Server.Operations.Admin;

/// <summary>The status of a table's replica on this node, for health checks: Raft indexes, size and fault.</summary>
/// <param name="StoreBytes">Estimated bytes on disk and in write buffers.</param>
/// <param name="Fault">The reason why the table is out of service, or null if it is healthy.</param>
internal sealed record TableHealth(ReplyHeader Header, long CommitIndex, long AppliedIndex, long StoreBytes, string? Fault);

/// <summary>
/// Serves the operators' calls for a table: check its health, move its Raft leader, compare its replicas, and recover it after a disaster.
/// Thread-safe.
/// </summary>
internal sealed class TableMaintenance(
    Authorizer access, ServedTables tables, WriteGate gate, ISiteCalls site, TableComparison comparison, SiteFollowing following,
    IGroupHost groups, RingAlias alias, CallDeadlines deadlines, TimeProvider time)
{
    private const int WritesPerPage = 1000;

    // How often to resend a request to replace a table with the leader site's copy. The request is lost if the table's Raft leader changes.
    private static readonly TimeSpan OrderInterval = TimeSpan.FromMilliseconds(200);

    // Serializes reads of quarantined (discarded) table data, which only one reader can open at a time.
    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>Returns a reply header with the table's newest revision. The caller is responsible for authorization.</summary>
    public async Task<ReplyHeader> HeaderAsync(Call call, ByteString name) => alias.Newest(await OpenAsync(call, name));

    /// <summary>
    /// Authorizes an etcd call that is a no-op in Regatta but needs the same rights as in etcd, and returns its reply header.
    /// </summary>
    /// <param name="needsAdmin">If false, any authenticated caller is allowed.</param>
    public Task<ReplyHeader> AuthorizedHeaderAsync(Call call, ByteString name, bool needsAdmin)
    {
        if (needsAdmin)
            access.Authorize(call, RequiredAccess.Admin(name.ToStringUtf8()));
        else
            access.AuthorizeListing(call);
        return HeaderAsync(call, name);
    }

    /// <summary>Returns the status of this node's replica of a table. Open to any authenticated caller.</summary>
    public async Task<TableHealth> HealthAsync(Call call, ByteString name)
    {
        access.AuthorizeListing(call);
        ServedTable table = await OpenAsync(call, name);
        GroupStatus status = table.Group.Status;
        return new TableHealth(alias.Newest(table), status.CommitIndex, status.Applied.Index, status.StoreBytes, status.Fault);
    }

    /// <summary>
    /// Returns this node's hash of the table's whole history up to a revision. The hash is the same on all nodes of all sites.
    /// </summary>
    /// <param name="revision">The revision to hash, or 0 or less for the newest.</param>
    public async Task<(ReplyHeader Header, ChainRead Chain)> ChainAsync(Call call, ByteString name, long revision)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name.ToStringUtf8()));
        ServedTable table = await OpenAsync(call, name);
        ReplyHeader newest = alias.Newest(table);
        ITableReader reader = alias.Serving(table).Group.Reader;
        if (!reader.Staging.Owns(revision))
            throw ServerError.OtherRing(revision).ToException();
        if (revision > newest.Revision)
            throw Failures.Of(TxnRefusal.FutureRevision).ToException();
        ChainRead read = reader.ReadChain(reader.Staging.Stored(revision > 0 ? revision : newest.Revision));
        bool isBeforeBreak = revision > 0 && revision < reader.Break.Revision;
        return read.Found && !isBeforeBreak ? (newest, read) : throw Failures.Of(TxnRefusal.Compacted).ToException();
    }

    /// <summary>Collects a table's hashes at one revision from all nodes of the site.</summary>
    /// <param name="revision">The revision to hash, or 0 for the newest.</param>
    public async Task<(ReplyHeader Header, NodeHashes[] Nodes)> HashAsync(Call call, ByteString name, ulong revision)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name.ToStringUtf8()));
        ServedTable table = Find(name);
        if (revision > long.MaxValue)
            throw ServerError.Invalid("revision must be at most 2^63-1").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        using CallDeadline? wait = deadlines.IsLong(call) ? deadlines.StartWait(call) : null;
        NodeHashes[] nodes = revision == 0
            ? await comparison.AtNewestAsync(table, wait, deadline)
            : await comparison.AtAsync(table, (long)revision, wait, deadline.Token);
        if (deadline.CallerIsGone)
            throw deadline.Expired("the table could not be hashed completely in time");
        // If no node answered, there is nothing to compare: report the first node's reason.
        NodeHashes compared = nodes.FirstOrDefault(static node => node.Failure is null) ?? throw nodes[0].Failure!.ToException();
        return (table.Header(compared.Revision), nodes);
    }

    /// <summary>Makes a node the leader of the table's Raft group.</summary>
    public async Task<ReplyHeader> MoveLeaderAsync(Call call, ByteString name, ulong nodeId)
    {
        access.Authorize(call, RequiredAccess.Admin(name.ToStringUtf8()));
        ServedTable table = Find(name);
        if (!site.Members.Contains((long)nodeId))
        {
            throw new ServerException(
                ErrorKind.NodeNotFound, $"node_id {nodeId} is not a node of this site; its nodes are {string.Join(", ", site.Members)}");
        }

        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            return await site.MoveLeaderAsync(table, (long)nodeId, deadline.Token) is { } refused
                ? throw refused.ToException()
                : alias.Newest(table);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired($"node {nodeId} may still become the leader; check with `regatta table list --raft`");
        }
    }

    /// <summary>Returns the status of this site's replication from the leader site. Open to any authenticated caller.</summary>
    public async Task<FollowingResponse> FollowingAsync(Call call)
    {
        access.AuthorizeListing(call);
        tables.ThrowIfClosed();
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            return await following.AllAsync(deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("the other nodes of the site have not answered");
        }
    }

    /// <summary>Replaces this follower site's copy of a table with the leader site's copy.</summary>
    /// <param name="waits">True to wait until the table has been replaced. False to return once the replacement has been requested.</param>
    /// <returns>A header with the table's revision before the replacement.</returns>
    public async Task<ReplyHeader> AdoptAsync(Call call, ByteString name, bool waits)
    {
        access.Authorize(call, RequiredAccess.Admin(name.ToStringUtf8()));
        access.CheckTablesToken(call);
        ServedTable table = Find(name);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await table.Group.BarrierAsync(deadline);
            long revision = table.Group.Reader.Revision;
            ServerError? refused = await following.AdoptAsync(table, deadline.Token);
            if (refused is not null)
                throw refused.ToException();
            while (waits && table.Group.Reader.Revision == revision)
            {
                await Task.Delay(OrderInterval, time, deadline.Token);
                await table.Group.BarrierAsync(deadline);
                if (table.Group.Reader.Revision == revision)
                    await following.AdoptAgainAsync(table, deadline.Token);
            }

            return table.Header(revision);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("the table may still be adopted; check with `regatta status`");
        }
    }

    /// <summary>Returns, in pages, the writes that this node discarded because the newly promoted leader site did not have them.</summary>
    /// <param name="name">The table's name, or empty for all tables.</param>
    /// <returns>A page has <c>IsIncomplete</c> set if compaction has removed some of its table's discarded changes.</returns>
    public async IAsyncEnumerable<(string Table, WatchEvent[] Writes, bool IsIncomplete)> SurplusAsync(Call call, string name)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.ReadAll(name.Length > 0 ? name : AccessRule.AllTables));
        IEnumerable<ReplacedState> found = groups.Replaced
            .Where(static state => state.History.Epoch > 0)
            .Where(state => name.Length == 0 || state.History.Table == name || StagedName.TableOf(state.History.Table) == name
                || state.GroupId == CatalogueKeys.CatalogueGroup)
            .OrderBy(static state => state.History.Table, StringComparer.Ordinal)
            .ThenBy(static state => state.History.FirstRevision);
        await Turn.WaitAsync(call.Cancellation);
        try
        {
            foreach (ReplacedState state in found)
            {
                using IDisposable open = groups.OpenReplaced(state, out ITableReader table);
                (long first, long last) = (state.History.FirstRevision, state.History.LastRevision);
                long kept = SurplusChanges.FirstKept(table, first);
                IEnumerable<WatchEvent> changes =
                    SurplusChanges.ReadLiveKeys(table, first, kept - 1).Concat(SurplusChanges.Read(table, kept, last));
                bool isCatalogue = state.GroupId == CatalogueKeys.CatalogueGroup;
                if (isCatalogue)
                    changes = CatalogueSurplus.Describe(table, changes, name, access.Allows(call, RequiredAccess.SiteAdmin));
                foreach (WatchEvent[] writes in changes.Chunk(WritesPerPage).DefaultIfEmpty([]))
                {
                    reauthorize();
                    yield return (isCatalogue ? LeaderSiteTables.Catalogue : state.History.Table, writes, kept > first);
                }
            }
        }
        finally
        {
            Turn.Release();
        }
    }

    private ServedTable Find(ByteString name)
    {
        Validation.ThrowIfEmpty(name);
        return tables.GetOpen(name);
    }

    private async Task<ServedTable> OpenAsync(Call call, ByteString name)
    {
        Validation.ThrowIfEmpty(name);
        ServedTable table = tables.FindReplaced(name) ?? tables.Get(name);
        using CallDeadline deadline = deadlines.Start(call);
        if (call.HasEtcdRules)
            await gate.EnsureFirstRevisionAsync(table, deadline);
        return table;
    }
}
