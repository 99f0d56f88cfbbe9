using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>
/// Carries the remaining time of leases from the former leader site to its successor, after a planned promotion. Once a table has entered
/// the new epoch, its checkpoints of the old one no longer change, so any node of the former leader site can answer. Thread-safe.
/// </summary>
internal sealed partial class LeaseHandover(
    Authorizer access, ServedTables tables, SiteLeadership leadership, SiteNodeRegistry registry, IRemoteSiteClient sites,
    TimeProvider time, ILogger<LeaseHandover> logger)
{
    public const int MaxLeasesPerRequest = 4096;

    private const int MaxAttempts = 10;

    private static readonly TimeSpan CallTimeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(500);

    /// <summary>At the successor: asks the former leader site.</summary>
    /// <param name="scope">The table's lease scope in the epoch that has ended.</param>
    /// <returns>For each lease, the time in milliseconds, or 0 if it needs a full TTL. Null if the site gave no answer.</returns>
    public async Task<IReadOnlyList<long>?> FetchAsync(
        ServedTable table, long scope, SiteEpoch epoch, long[] ids, CancellationToken cancellationToken)
    {
        LeaseTimesRequest request = new()
        {
            Table = ByteString.CopyFromUtf8(table.Name),
            Epoch = epoch.Number,
            Scope = scope,
            Ids = { ids },
        };
        string reason = "its address is unknown";
        for (int attempt = 0; attempt < MaxAttempts && registry.AddressesOf(epoch.PromotedBy) is { IsEmpty: false } nodes; attempt++)
        {
            using TimeLimit limit = new(CallTimeout, time, cancellationToken);
            try
            {
                return (await sites.GetLeaseTimesAsync(nodes[attempt % nodes.Length], request, limit.Token)).LeftMs;
            }
            catch (Exception e) when (e is LeaderSiteException or OperationCanceledException)
            {
                reason = e.Message;
            }

            await Task.Delay(RetryDelay, time, cancellationToken);
        }

        LogNoAnswer(table.Name, reason);
        return null;
    }

    /// <summary>At the former leader site: answers <see cref="FetchAsync"/>.</summary>
    public LeaseTimesResponse Answer(Call call, LeaseTimesRequest request)
    {
        access.Authorize(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        access.Authorize(call, RequiredAccess.Replicate(request.Table.DecodeName()));
        if (request.Ids.Count > MaxLeasesPerRequest)
            throw ServerError.Invalid($"the request has more than {MaxLeasesPerRequest} leases").ToException();
        ITableReader reader = tables.Get(request.Table).Group.Reader;
        SiteEpoch epoch = reader.Epoch;
        if (epoch.Number != request.Epoch || epoch.PromotedBy != leadership.SiteId)
            throw ServerError.Unavailable($"this node has not handed the table over in epoch {request.Epoch}; try again").ToException();
        LeaseClock clock = reader.ReadLeaseClock();
        LeaseTimesResponse response = new() { LeftMs = { request.Ids.Select(RemainingOf) } };
        // Read the clock again, because a snapshot might have replaced the table meanwhile.
        return clock.Scope == request.Scope && reader.ReadLeaseClock() == clock ? response : new LeaseTimesResponse();

        long RemainingOf(long id)
        {
            long deadline = reader.ReadLease(id)?.Checkpoint.In(request.Scope).DeadlineMs ?? 0;
            return deadline == 0 ? 0 : Math.Max(1, deadline - clock.Milliseconds);
        }
    }

    [LoggerMessage(
        LogLevel.Information, "Leases of table {Table} start their TTLs again, because the former leader site gave no times: {Reason}")]
    private partial void LogNoAnswer(string table, string reason);
}
