using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Fetches snapshots of tables from the upstream as files. Tables take turns, except for the catalogue: all others wait for it.
/// </summary>
internal sealed class UpstreamSnapshotFetcher(IGroupHost groups, IRemoteSiteClient sites, SiteLeadership leadership, ServerOptions options)
    : ISnapshotSource, IDisposable
{
    // An attempt that has received this much has made progress. It is the size of the smallest paced read.
    private const int MinProgressBytes = 4 << 10;

    private readonly SemaphoreSlim _fetchSlots = new((int)options.ReplicationMaxRecoveries);

    /// <summary>Fetches only snapshots that free disk space. See <see cref="IGroupHost.StageRemoteSnapshotIfSmallerAsync"/>.</summary>
    public ISnapshotSource SmallerOnlySource => new SmallerOnlySnapshotSource(this);

    public Task<InstallCommand> DownloadAndStageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken) =>
        StageWithSlotAsync(group, table, incarnation, minRevision, mustShrink: false, cancellationToken);

    public void Dispose() => _fetchSlots.Dispose();

    private async Task<InstallCommand> StageWithSlotAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, bool mustShrink, CancellationToken cancellationToken)
    {
        bool needsSlot = table != LeaderSiteTables.CatalogueTableName;
        if (needsSlot)
            await _fetchSlots.WaitAsync(cancellationToken);
        try
        {
            return await FetchAsync(
                group.GroupId, CreateFetchCall(sites, table, incarnation, leadership.LatestEpoch), minRevision, mustShrink,
                cancellationToken);
        }
        catch (InvalidDataException)
        {
            // The files were damaged; another node of the leader site may have intact ones.
            sites.UseNextNode();
            throw;
        }
        finally
        {
            if (needsSlot)
                _fetchSlots.Release();
        }
    }

    /// <summary>Fetches a snapshot, and resumes at once after a broken connection, as long as each attempt makes progress.</summary>
    private async Task<InstallCommand> FetchAsync(
        long groupId, RemoteSnapshotRpc remote, long minRevision, bool mustShrink, CancellationToken cancellationToken)
    {
        long receivedBytes = 0;
        while (true)
        {
            try
            {
                if (mustShrink)
                    return await groups.StageRemoteSnapshotIfSmallerAsync(groupId, CallAndCountAsync, minRevision, cancellationToken);
                return await groups.StageRemoteSnapshotAsync(groupId, CallAndCountAsync, minRevision, sourceTable: null, cancellationToken);
            }
            catch (IOException e)
                when (e.InnerException is LeaderSiteException { Failure: LeaderSiteFailure.Unreachable }
                    && receivedBytes >= MinProgressBytes)
            {
                receivedBytes = 0;
            }
        }

        async Task<ReadOnlyMemory<byte>> CallAndCountAsync(byte call, ReadOnlyMemory<byte> request, CancellationToken token)
        {
            ReadOnlyMemory<byte> reply = await remote(call, request, token);
            Interlocked.Add(ref receivedBytes, reply.Length);
            return reply;
        }
    }

    public static RemoteSnapshotRpc CreateFetchCall(IRemoteSiteClient sites, string table, Incarnation incarnation, SiteEpoch followedEpoch)
    {
        FilesRequest template = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            HistoryId = CommandProtoMapper.Id(incarnation.History),
            Incarnation = (ulong)incarnation.Number,
            FollowedEpoch = CommandProtoMapper.ToProto(followedEpoch),
            Fetch = ByteString.CopyFrom(Guid.NewGuid().ToByteArray()),
        };
        return async (call, request, cancellationToken) =>
        {
            FilesRequest message = new(template) { Call = call, Request = ByteString.CopyFrom(request.Span) };
            try
            {
                return await sites.FetchSnapshotFilesAsync(message, cancellationToken);
            }
            catch (LeaderSiteException e)
            {
                throw new IOException(e.Message, e);
            }
        };
    }

    private sealed class SmallerOnlySnapshotSource(UpstreamSnapshotFetcher snapshots) : ISnapshotSource
    {
        public Task<InstallCommand> DownloadAndStageAsync(
            ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken) =>
            snapshots.StageWithSlotAsync(group, table, incarnation, minRevision, mustShrink: true, cancellationToken);
    }
}
