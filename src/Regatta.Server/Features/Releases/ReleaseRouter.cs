using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Features.Releases;

/// <summary>Runs an authorized call of the Releases service at the leader site, forwarding it if necessary. Thread-safe.</summary>
internal sealed class ReleaseRouter(
    LeaderSiteRouter router, ILeaderSiteForwarder leaderSite, SessionConsistency sessions, ServedTables served, StagedTables staged,
    RingTableUpdater rings, TimeProvider time)
{
    // After forwarding a call, a follower site waits this long for the resulting change to be replicated back. A timeout is not an error,
    // because the leader site has already committed the change.
    private static readonly TimeSpan ReplicationTimeout = TimeSpan.FromSeconds(5);

    public async Task<T> RunAtLeaderSiteAsync<T>(Call call, string name, IMessage request, Func<ServedTable, CallDeadline, Task<T>> run)
        where T : IMessage
    {
        ByteString table = ByteString.CopyFromUtf8(name);
        RequestValidation.ThrowIfTableNameEmpty(table);
        // If another site forwarded the call, use its session token to check that its history of the table matches ours.
        if (call.IsFromSite)
            await sessions.WaitForSessionTableAsync(call, table);
        return await router.RunAsync(call, table, RunLocallyAsync, ForwardAsync);

        async ValueTask<T> RunLocallyAsync(CallDeadline deadline)
        {
            try
            {
                return await run(served.Get(table), deadline);
            }
            catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
            {
                throw RaftErrors.ExpiredBeforeWrite(deadline);
            }
        }

        async Task<T> ForwardAsync(CallDeadline deadline)
        {
            ForwardedCall forwarded = router.PrepareAdmin(call, table, comparesHistory: true);
            if (!forwarded.UpstreamKind.HasFullApi)
                throw ServerError.FailedPrecondition(
                    $"the leader site runs {forwarded.UpstreamKind.Name}, which does not support staged releases; "
                    + "to use them, first make this site the leader site with `regatta site promote`").ToException();
            IMessage reply = await leaderSite.ForwardReleaseCallAsync(forwarded, request, deadline);
            using TimeLimit limit = new(ReplicationTimeout, time, deadline.Token);
            await staged.TryWaitUntilAsync(name, () => IsReplicated(name, reply), time, limit.Token);
            return (T)reply;
        }
    }

    private bool IsReplicated(string name, IMessage reply)
    {
        try
        {
            ServedTable? table = served.Snapshot.Find(name);
            return reply switch
            {
                ReleaseStatus status => table is not null && HasApplied(table, status),
                RemoveReleasesResponse => table is not { Group.Reader.RevisionScheme.IsStaged: true },
                _ => true,
            };
        }
        catch (TableClosedException)
        {
            // A snapshot is replacing the table.
            return false;
        }
    }

    private bool HasApplied(ServedTable table, ReleaseStatus status)
    {
        if (staged.GetDecision(table) is not { } decision || decision.Mark < status.Revision)
            return false;
        if (!decision.Rings.All(ring => rings.IsUpToDate(table, decision, ring)))
            return false;
        ServedTable? draft = served.Snapshot.Find(StagedTableNames.DraftOf(table.Name));
        return draft is null || draft.IsInitialSyncDone;
    }
}
