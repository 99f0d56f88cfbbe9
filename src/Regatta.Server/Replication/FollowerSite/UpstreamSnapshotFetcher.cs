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

    // Histories take turns among themselves, so that they never delay a table that cannot serve or follow.
    private readonly SemaphoreSlim _historySlot = new(1);

    public ISnapshotSource For(SnapshotPurpose purpose) => new PurposeSource(this, purpose);

    public Task<InstallCommand> DownloadAndStageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken) =>
        StageAsync(group, table, incarnation, minRevision, SnapshotPurpose.CatchUp, cancellationToken);

    /// <inheritdoc cref="IHistorySource.DownloadAsync"/>
    public async Task DownloadHistoryAsync(ITableGroup group, string table, Incarnation incarnation, CancellationToken cancellationToken)
    {
        using SemaphoreScope held = await _historySlot.EnterAsync(cancellationToken);
        long revision = group.Reader.Revision;
        await FetchAsync(table, incarnation, remote => groups.DownloadHistoryAsync(group.GroupId, remote, revision, cancellationToken));
    }

    public void Dispose()
    {
        _fetchSlots.Dispose();
        _historySlot.Dispose();
    }

    private async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, SnapshotPurpose purpose,
        CancellationToken cancellationToken)
    {
        bool needsSlot = table != LeaderSiteTables.CatalogueTableName && purpose != SnapshotPurpose.History;
        using SemaphoreScope? held = needsSlot ? await _fetchSlots.EnterAsync(cancellationToken) : null;
        try
        {
            InstallCommand? install = null;
            await FetchAsync(table, incarnation, async remote =>
                install = await groups.StageUpstreamSnapshotAsync(group.GroupId, remote, minRevision, purpose, cancellationToken));
            return install!;
        }
        catch (IOException e)
            when (purpose == SnapshotPurpose.Content && e.InnerException is LeaderSiteException { Failure: LeaderSiteFailure.Refused })
        {
            // An upstream of an earlier release does not know the request.
            throw new SnapshotDeclinedException(e.Message);
        }
    }

    /// <summary>Fetches a snapshot, and resumes at once after a broken connection, as long as each attempt makes progress.</summary>
    private async Task FetchAsync(string table, Incarnation incarnation, Func<RemoteSnapshotRpc, Task> fetch)
    {
        RemoteSnapshotRpc remote = CreateFetchCall(sites, table, incarnation, leadership.LatestEpoch);
        long receivedBytes = 0;
        while (true)
        {
            try
            {
                await fetch(CallAndCountAsync);
                return;
            }
            catch (IOException e)
                when (e.InnerException is LeaderSiteException { Failure: LeaderSiteFailure.Unreachable }
                    && receivedBytes >= MinProgressBytes)
            {
                receivedBytes = 0;
            }
            catch (InvalidDataException)
            {
                // The files were damaged; another node of the leader site may have intact ones.
                sites.UseNextNode();
                throw;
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

    private sealed class PurposeSource(UpstreamSnapshotFetcher snapshots, SnapshotPurpose purpose) : ISnapshotSource
    {
        public Task<InstallCommand> DownloadAndStageAsync(
            ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken) =>
            snapshots.StageAsync(group, table, incarnation, minRevision, purpose, cancellationToken);
    }
}
