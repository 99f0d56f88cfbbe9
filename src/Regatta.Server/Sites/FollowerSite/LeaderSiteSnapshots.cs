using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Fetches snapshots of tables from the upstream as files. Tables take turns, except for the catalogue: all others wait for it.
/// </summary>
internal sealed class LeaderSiteSnapshots(IGroupHost groups, IRemoteSites sites, SiteLeadership leadership, ServerOptions options)
    : ISnapshotSource, IDisposable
{
    // An attempt that has received this much has made progress. It is the size of the smallest paced read.
    private const int ProgressBytes = 4 << 10;

    private readonly SemaphoreSlim _turns = new((int)options.ReplicationMaxRecoveries);

    /// <summary>Fetches only snapshots that free disk space. See <see cref="IGroupHost.StageSmallerAsync"/>.</summary>
    public ISnapshotSource Smaller => new SmallerSnapshots(this);

    public Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken) =>
        StageInTurnAsync(group, table, incarnation, leastRevision, mustShrink: false, cancellationToken);

    public void Dispose() => _turns.Dispose();

    private async Task<InstallCommand> StageInTurnAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, bool mustShrink, CancellationToken cancellationToken)
    {
        bool takesTurn = table != LeaderSiteTables.Catalogue;
        if (takesTurn)
            await _turns.WaitAsync(cancellationToken);
        try
        {
            return await FetchAsync(
                group.GroupId, Calls(sites, table, incarnation, leadership.Latest), leastRevision, mustShrink, cancellationToken);
        }
        catch (InvalidDataException)
        {
            // The files were damaged; another node of the leader site may have intact ones.
            sites.UseNextNode();
            throw;
        }
        finally
        {
            if (takesTurn)
                _turns.Release();
        }
    }

    /// <summary>Fetches a snapshot, and resumes at once after a broken connection, as long as each attempt makes progress.</summary>
    private async Task<InstallCommand> FetchAsync(
        long groupId, RemoteSiteCall remote, long leastRevision, bool mustShrink, CancellationToken cancellationToken)
    {
        long received = 0;
        while (true)
        {
            try
            {
                return await (mustShrink
                    ? groups.StageSmallerAsync(groupId, CountAsync, leastRevision, cancellationToken)
                    : groups.StageAsync(groupId, CountAsync, leastRevision, copied: null, cancellationToken));
            }
            catch (IOException e)
                when (e.InnerException is LeaderSiteException { Failure: LeaderSiteFailure.Unreachable } && received >= ProgressBytes)
            {
                received = 0;
            }
        }

        async Task<ReadOnlyMemory<byte>> CountAsync(byte call, ReadOnlyMemory<byte> request, CancellationToken token)
        {
            ReadOnlyMemory<byte> reply = await remote(call, request, token);
            Interlocked.Add(ref received, reply.Length);
            return reply;
        }
    }

    /// <summary>Returns the calls of one fetch from the upstream.</summary>
    public static RemoteSiteCall Calls(IRemoteSites sites, string table, Incarnation incarnation, SiteEpoch followed)
    {
        FilesRequest all = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            HistoryId = CommandMessages.Id(incarnation.History),
            Incarnation = (ulong)incarnation.Number,
            FollowedEpoch = CommandMessages.Of(followed),
            Fetch = ByteString.CopyFrom(Guid.NewGuid().ToByteArray()),
        };
        return async (call, request, cancellationToken) =>
        {
            FilesRequest one = new(all) { Call = call, Request = ByteString.CopyFrom(request.Span) };
            try
            {
                return await sites.FilesAsync(one, cancellationToken);
            }
            catch (LeaderSiteException e)
            {
                throw new IOException(e.Message, e);
            }
        };
    }

    private sealed class SmallerSnapshots(LeaderSiteSnapshots all) : ISnapshotSource
    {
        public Task<InstallCommand> StageAsync(
            ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken) =>
            all.StageInTurnAsync(group, table, incarnation, leastRevision, mustShrink: true, cancellationToken);
    }
}
