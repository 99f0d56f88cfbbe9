using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Kv.History;

/// <summary>
/// Lists a table's revisions one page at a time, limiting the size of each page and the work to build it. Does not check access rights.
/// Thread-safe.
/// </summary>
internal sealed class LogPages(TableCatalogue catalogue, ReadScheduler scheduler, CallDeadlines deadlines)
{
    private const uint MostEntries = 1000;
    private const int PageBytes = 1 << 20;

    // The work limit for one page, in units of RevisionLog.Cost. Enough to scan about 15,000 small revisions.
    private const long PageCost = 16 << 20;
    private const long SliceCost = 1 << 18;

    public async Task<TableLogResponse> ReadAsync(Call call, ITableReader table, TableLogRequest request)
    {
        long newest = request.Before is 0 or > long.MaxValue ? long.MaxValue : (long)request.Before - 1;
        RevisionLog log = new(table, request.Prefix.Memory, newest);
        uint limit = request.Limit is 0 or > MostEntries ? MostEntries : request.Limit;
        IReadOnlyList<RevisionTime> times = table.Times;
        TableLogResponse page = new();
        int bytes = 0;
        await ScanAsync(call, log, found =>
        {
            // Skip revisions that changed no key under the requested prefix, because the caller might not be allowed to see their commit
            // messages. History breaks and promotions affect all keys, so they are always listed.
            if (found.Changes > 0 || found.BreakAfter is not null || IsPromotion(found))
            {
                page.Entries.Add(Entry(found, times));
                bytes += page.Entries[^1].CalculateSize();
            }

            return page.Entries.Count < limit && bytes < PageBytes;
        });
        page.NextBefore = log.Next > 0 ? (ulong)log.Next + 1 : 0;
        page.CompactedBefore = (ulong)log.CompactedBefore;
        return page;
    }

    /// <summary>
    /// Passes revisions to <paramref name="take"/> until it returns false, the log ends, or the work limit for one page is reached.
    /// </summary>
    public async Task ScanAsync(Call call, RevisionLog log, Func<RevisionSummary, bool> take)
    {
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await scheduler.RunAsync(_ => ReadSlice(), isLarge: true, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired("the log could not be read in time; set a later deadline");
        }

        bool ReadSlice()
        {
            long end = log.Cost + SliceCost;
            while (log.Next > 0 && log.Cost < end && log.Advance() is { } found)
            {
                if (!take(found))
                    return true;
            }

            return log.Next == 0 || log.Cost >= PageCost;
        }
    }

    // A new or restored table also records the current epoch, although the leader site has not changed.
    private static bool IsPromotion(RevisionSummary found) => found.Epoch.Number > CatalogueKeys.EpochOf(found.Incarnation.Number);

    private TableLogEntry Entry(RevisionSummary found, IReadOnlyList<RevisionTime> times) => new()
    {
        Revision = (ulong)found.Revision,
        // If the revision has no timestamp, estimate it from the next time that the node recorded for the table. Do not do so for a restore
        // or promotion: nodes often restart then, so the next recorded time can be much later.
        TimeMs = found.Origin?.Time ?? (Explain(found).Any()
            ? 0
            : RevisionTimes.TimeOf(found.Revision, times, oldest: 0)?.ToUnixTimeMilliseconds() ?? 0),
        Author = found.Origin?.Author ?? "",
        Message = found.Origin?.Message ?? string.Join("; ", Explain(found)),
        Keys = { found.Keys.Select(static one => new ChangedKey { Key = ByteString.CopyFrom(one.Key.Span), IsDeleted = one.IsDeleted }) },
        Changes = (ulong)found.Changes,
    };

    private IEnumerable<string> Explain(RevisionSummary found)
    {
        if (IsPromotion(found))
            yield return $"the leader site is {catalogue.NameOf(found.Epoch.Site)} from here on";
        if (found.BreakAfter is { } previous)
        {
            yield return previous == 0
                ? "the table begins here"
                : $"revisions jump from {previous} (restore, forced promotion or release remove)";
        }
    }
}
