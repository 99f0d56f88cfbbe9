using Regatta.Core;
using Regatta.Core.Changes;

namespace Regatta.Server.Kv.Watches;

// Decides whether a history break ends the watch. WatchStartCheck has judged the client's position. The watch has read only this table
// since, so each break's own record tells whether it has kept what the client has seen.
internal sealed partial class Watch
{
    /// <summary>What the watch has read. It is for a watch that has ended, because a running one changes it.</summary>
    internal ClientPosition Position => new(_nextRevision - 1) { Chain = _previousChain };

    private bool IsBeforeBreak => _nextRevision < _tableWatches.HistoryBreakRevision;

    private bool CrossesPromotions => _start.CrossesPromotions && !_tableWatches.IsStaged;

    /// <param name="record">A record between the watch's position and the table's latest break.</param>
    internal bool IsEndedBy(in StoredChange record)
    {
        if (NextRevision >= record.Revision)
            return false;
        if (!CrossesPromotions)
            return true;
        long seenRevision = Math.Max(NextRevision - 1, _start.SeenRevision);
        return ChangeCodec.ReadBreak(record)?.IsPromotionThatKept(seenRevision, _tableWatches.Incarnation) == false;
    }

    /// <param name="page">What the watch has read at a position before the table's latest break.</param>
    private bool IsEndedBy(ChangelogRead page)
    {
        if (!CrossesPromotions)
            return page is not ChangelogRead.Compacted;
        return page is ChangelogRead.Records { Items: var records } && records.Any(record => IsEndedBy(record));
    }
}
