using System.Collections.Immutable;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>Limits the records that sites without the right <c>promote</c> add to every node's catalogue. Thread-safe.</summary>
/// <param name="getRegistered">Returns the records in the catalogue.</param>
internal sealed class NodeRegistrationQuota(Func<ImmutableArray<SiteNodeRecord>> getRegistered)
{
    // A sender is the certificate that proved a record, or else the relay that passed it on. A typical record counts 450 bytes.
    private const int MaxSitesPerSender = 2_000;
    private const int MaxBytesPerSender = 2 << 20;
    private const int MaxTotalBytes = 12 << 20;

    // Records that are being written count too. Otherwise any number of concurrent calls would pass.
    private readonly List<SiteNodeRecord> _recordsBeingWritten = [];

    /// <summary>Calls <paramref name="write"/> if the record is within the limits, or replaces one that counted as much.</summary>
    public async Task WriteAsync(SiteNodeRecord record, Func<Task> write)
    {
        lock (_recordsBeingWritten)
        {
            if (!Fits(record, getRegistered()))
                return;
            _recordsBeingWritten.Add(record);
        }

        try
        {
            await write();
        }
        finally
        {
            lock (_recordsBeingWritten)
                _recordsBeingWritten.Remove(record);
        }
    }

    private static string? SenderOf(SiteNodeRecord node) => node.ClaimedBy ?? node.Who;

    private static long EstimateBytes(SiteNodeRecord node) => 256L + (node.Groups ?? []).Sum(static group => 32 + (2 * group.Length))
        + (2 * (node.SiteName.Length + node.Address.Length + (node.Who?.Length ?? 0) + (node.ClaimedBy?.Length ?? 0)));

    private bool Fits(SiteNodeRecord record, ImmutableArray<SiteNodeRecord> stored)
    {
        if (stored.FirstOrDefault(IsReplaced) is { } old && SenderOf(old) == SenderOf(record)
            && EstimateBytes(old) >= EstimateBytes(record))
            return true;
        IEnumerable<SiteNodeRecord> records = stored.Concat(_recordsBeingWritten).Where(node => !IsReplaced(node)).Append(record);
        SiteNodeRecord[] senderRecords = [.. records.Where(node => SenderOf(node) == SenderOf(record))];
        return records.Sum(EstimateBytes) <= MaxTotalBytes && senderRecords.Sum(EstimateBytes) <= MaxBytesPerSender
            && senderRecords.DistinctBy(static node => node.Site).Count() <= MaxSitesPerSender;

        bool IsReplaced(SiteNodeRecord node) => node.Site == record.Site && node.NodeId == record.NodeId;
    }
}
