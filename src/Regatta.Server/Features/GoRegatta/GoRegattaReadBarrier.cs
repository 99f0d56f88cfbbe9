using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Makes a read see every write that Go Regatta has acknowledged, while this site follows it. Asks Go Regatta for the table's revision, and
/// waits until this node has it. The read then runs here, because Go Regatta has no etcd API, and its replies have no revisions.
/// Thread-safe.
/// </summary>
internal sealed class GoRegattaReadBarrier(
    GoLeaderSiteClient leader, TableCatalogue catalogue, ServedTables tables, CallDeadlinePool deadlines) : IUpstreamReadBarrier
{
    private readonly ConditionalWeakTable<ServedTable, SharedRevisionQuery> _queries = [];

    public bool IsNeeded(Call call, in FreshnessRequirement requirement)
    {
        bool isGlobal = requirement.Consistency == ReadConsistency.Global || requirement.IsGlobalUnderGoRegatta;
        return isGlobal && catalogue.FollowsGoRegatta() && !call.IsFromSite;
    }

    /// <returns>
    /// What the read still needs. That is a site's read, which also sees the writes after a promotion that this node has not applied yet.
    /// If this node's copy cannot catch up, it is a global read, which Go Regatta answers itself.
    /// </returns>
    /// <exception cref="ServerException">The table does not exist, or neither this node nor Go Regatta can answer now.</exception>
    public async Task<FreshnessRequirement> WaitAsync(Call call, ByteString name, Query query, FreshnessRequirement requirement)
    {
        RequestValidation.ThrowIfTableNameEmpty(name);
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await CatchUpAsync(name, deadline.Token);
            return requirement with { Consistency = ReadConsistency.Site, MaxStalenessMs = 0 };
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrivedError("this read needs the latest writes of the leader site, which runs Go Regatta");
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoTable && catalogue.FollowsGoRegatta())
        {
            throw ServerError.TableNotFound(name.DecodeName()).ToException();
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or TableClosedException)
        {
            if (!catalogue.FollowsGoRegatta())
                return requirement;
            // Go Regatta would ignore the revision of a read.
            if (query.IsGoCompatible() && query.Revision == 0)
                return requirement with { Consistency = ReadConsistency.Global };
            throw ServerError.Unavailable($"this node cannot catch up with Go Regatta now: {e.Message}").ToException();
        }
    }

    private async Task CatchUpAsync(ByteString name, CancellationToken token)
    {
        if (tables.Find(name) is not { IsInitialSyncDone: true } table)
        {
            bool exists = (await leader.ListTablesAsync(token)).Names.Contains(name.DecodeName());
            throw new LeaderSiteException(
                exists ? LeaderSiteFailure.Refused : LeaderSiteFailure.NoTable, "the table has not been replicated to this node yet");
        }

        long revision = await _queries.GetOrCreateValue(table).GetAsync(leader, table, token);
        await table.Group.WaitForRevisionAsync(revision, token);
    }

    /// <summary>Asks for a table's revision, one call at a time. Reads share an answer if its call began after they arrived.</summary>
    private sealed class SharedRevisionQuery
    {
        private long _startedCalls;
        private (long Call, long Revision) _answer;

        private SemaphoreSlim Mutex { get; } = new(1);

        public async Task<long> GetAsync(GoLeaderSiteClient leader, ServedTable table, CancellationToken token)
        {
            long startedBefore = Interlocked.Read(ref _startedCalls);
            using SemaphoreScope held = await Mutex.EnterAsync(token);
            if (_answer.Call <= startedBefore)
            {
                long call = Interlocked.Increment(ref _startedCalls);
                _answer = (call, await leader.GetRevisionAsync(table, table.Group.Reader.Revision, token));
            }

            return _answer.Revision;
        }
    }
}
