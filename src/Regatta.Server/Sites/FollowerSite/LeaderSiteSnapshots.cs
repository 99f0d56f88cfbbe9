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

/// <summary>Fetches snapshots of tables from the upstream as files. The number of concurrent fetches is limited.</summary>
internal sealed class LeaderSiteSnapshots(IGroupHost groups, IRemoteSites sites, SiteLeadership leadership, ServerOptions options)
    : ISnapshotSource, IDisposable
{
    private readonly SemaphoreSlim _turns = new((int)options.ReplicationMaxRecoveries);

    public async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken)
    {
        await _turns.WaitAsync(cancellationToken);
        try
        {
            return await groups.StageAsync(group.GroupId, Calls(table, incarnation), leastRevision, copied: null, cancellationToken);
        }
        catch (InvalidDataException)
        {
            // The files were damaged; another node of the leader site may have intact ones.
            sites.UseNextNode();
            throw;
        }
        finally
        {
            _turns.Release();
        }
    }

    public void Dispose() => _turns.Dispose();

    private RemoteSiteCall Calls(string table, Incarnation incarnation)
    {
        FilesRequest all = new()
        {
            Table = ByteString.CopyFromUtf8(table),
            HistoryId = CommandMessages.Id(incarnation.History),
            Incarnation = (ulong)incarnation.Number,
            FollowedEpoch = CommandMessages.Of(leadership.Latest),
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
}
