using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Peers;

namespace Regatta.Server.Kv.History;

/// <summary>Limits the size of each page and the work to build it. Does not check access rights. Thread-safe.</summary>
internal sealed class RevisionLogPager(TableCatalogue catalogue, ReadScheduler scheduler, CallDeadlinePool deadlines)
{
    private const uint MaxEntriesPerPage = 1000;
    private const int MaxPageBytes = 1 << 20;

    // The work limit for one page, in units of RevisionSummaryReader.WorkDoneBytes. Enough to scan about 15,000 small revisions.
    private const long MaxWorkPerPage = 16 << 20;
    private const long MaxWorkPerTimeSlice = 1 << 18;

    public async Task<TableLogResponse> ReadAsync(Call call, ITableReader table, TableLogRequest request)
    {
        long newest = request.Before is 0 or > long.MaxValue ? long.MaxValue : (long)request.Before - 1;
        RevisionSummaryReader log = new(table, request.Prefix.Memory, newest);
        uint limit = request.Limit is 0 or > MaxEntriesPerPage ? MaxEntriesPerPage : request.Limit;
        IReadOnlyList<RevisionTime> times = table.RevisionTimes;
        TableLogResponse page = new();
        int bytes = 0;
        await ScanAsync(call, log, summary =>
        {
            // Skip revisions that changed no key under the requested prefix, because the caller might not be allowed to see their commit
            // messages. History breaks and promotions affect all keys, so they are always listed.
            if (summary.ChangeCount > 0 || summary.RevisionBeforeBreak is not null || IsPromotion(summary))
            {
                page.Entries.Add(ToLogEntry(summary, times));
                bytes += page.Entries[^1].CalculateSize();
            }

            return page.Entries.Count < limit && bytes < MaxPageBytes;
        });
        page.NextBefore = log.NextRevision > 0 ? (ulong)log.NextRevision + 1 : 0;
        page.CompactedBefore = (ulong)log.CompactedBefore;
        return page;
    }

    /// <summary>
    /// Passes revisions to <paramref name="visit"/> until it returns false, the log ends, or the work limit for one page is reached.
    /// </summary>
    public async Task ScanAsync(Call call, RevisionSummaryReader log, Func<RevisionSummary, bool> visit)
    {
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await scheduler.RunAsync(_ => ReadSlice(), isLarge: true, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError("the log could not be read in time; set a later deadline");
        }

        bool ReadSlice()
        {
            long end = log.WorkDoneBytes + MaxWorkPerTimeSlice;
            while (log.NextRevision > 0 && log.WorkDoneBytes < end && log.Advance() is { } summary)
            {
                if (!visit(summary))
                    return true;
            }

            return log.NextRevision == 0 || log.WorkDoneBytes >= MaxWorkPerPage;
        }
    }

    // A new or restored table also records the current epoch, although the leader site has not changed.
    private static bool IsPromotion(RevisionSummary summary) =>
        summary.EnteredEpoch.Number > CatalogueKeys.EpochOf(summary.Incarnation.Number);

    private TableLogEntry ToLogEntry(RevisionSummary summary, IReadOnlyList<RevisionTime> times) => new()
    {
        Revision = (ulong)summary.Revision,
        TimeMs = summary.Origin?.UnixTimeMs ?? EstimateTimeMs(summary, times),
        Author = summary.Origin?.Author ?? "",
        Message = summary.Origin?.Message ?? string.Join("; ", DescribeSystemEvents(summary)),
        Keys = { summary.FirstKeyChanges.Select(
            static key => new ChangedKey { Key = ByteString.CopyFrom(key.Key.Span), IsDeleted = key.IsDeleted }) },
        Changes = (ulong)summary.ChangeCount,
    };

    /// <summary>Estimates the time of a revision that has no timestamp, from the next time that the node recorded for the table.</summary>
    private long EstimateTimeMs(RevisionSummary summary, IReadOnlyList<RevisionTime> times)
    {
        // Nodes often restart at a restore or promotion, so the next recorded time can be much later.
        if (DescribeSystemEvents(summary).Any())
            return 0;
        return RevisionTimes.TimeOf(summary.Revision, times, oldestRevision: 0)?.ToUnixTimeMilliseconds() ?? 0;
    }

    private IEnumerable<string> DescribeSystemEvents(RevisionSummary summary)
    {
        if (IsPromotion(summary))
            yield return $"the leader site is {catalogue.GetSiteName(summary.EnteredEpoch.Site)} from here on";
        if (summary.RevisionBeforeBreak is { } previous)
        {
            yield return previous == 0
                ? "the table begins here"
                : $"revisions jump from {previous} (restore, forced promotion or release remove)";
        }
    }
}
