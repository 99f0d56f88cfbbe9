using Microsoft.Extensions.Logging;
using Regatta.Replication.Feed;
using Regatta.Security.Connections;
using Regatta.Storage;
using Regatta.Tables.Snapshots;

namespace Regatta.Replication.Pull;

// Starts a table from its content if its history is much larger. If the site needs the history, it downloads a whole snapshot later, while
// the table follows its upstream. The table waits only for the last changed files, because a snapshot must not be older than the table.
public sealed partial class TablePuller
{
    /// <summary>A shorter history is not worth the round trips of a snapshot.</summary>
    private const long MinOmittedBytes = 1 << 20;

    /// <summary>A download that takes less leaves so little to fetch that the table can wait for it.</summary>
    private static readonly TimeSpan ShortDownload = TimeSpan.FromSeconds(1);

    private readonly Backoff _historyRetries = new(options.HistoryDelay, TimeSpan.FromMinutes(10), random);

    /// <summary>How long the table waits for its history. It grows, so that a slow site finishes at last.</summary>
    private readonly Backoff _historyWaitLimits = new(TimeSpan.FromSeconds(30), TimeSpan.FromMinutes(10), random);

    private long _historyDueAt = time.GetTimestamp() + (long)(options.HistoryDelay.TotalSeconds * time.TimestampFrequency);

    /// <summary>The message for which the last stream ended, because it announced a long history.</summary>
    private PulledItem? _longHistoryAnnouncement;

    private bool _isContentDeclined;

    /// <summary>Cancels the running download of the history. The table's own need for a snapshot comes first.</summary>
    private CancellationTokenSource? _historyDownload;

    /// <summary>If null, the table always gets its history with its content.</summary>
    public IHistorySource? History { get; init; }

    private bool AnnouncesLongHistory(PulledItem item, long revision)
    {
        if (History is null || revision > 0 || _isContentDeclined)
            return false;
        // The clients of a staged table switch between its copies, and must find the past in each.
        if (item.IsStaged || item.Item.BytesBehind < MinOmittedBytes)
            return false;
        // A table that began as a copy, as in a restore, asks for a snapshot. Any other mismatch stops the replication.
        return FindHistoryMismatch(item, revision) is null or { State: PullState.Snapshot };
    }

    /// <inheritdoc cref="PullAsync"/>
    private async Task<TimeSpan?> ReplicateAsync(Backoff backoff, CancellationToken cancellationToken)
    {
        if (History is not { } source)
            return await PullAsync(backoff, cancellationToken).ConfigureAwait(false);
        if (_longHistoryAnnouncement is { } announcement)
            await InstallContentAsync(source, announcement, cancellationToken).ConfigureAwait(false);
        if (!group.Reader.LacksHistory)
            return await PullAsync(backoff, cancellationToken).ConfigureAwait(false);

        using CancellationTokenSource pulling = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        using CancellationTokenSource downloading = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        _historyDownload = downloading;
        Task<PulledItem?> download = DownloadHistoryAsync(source, downloading.Token);
        Task<TimeSpan?> pull = PullAsync(backoff, pulling.Token);
        if (await Task.WhenAny(pull, download).ConfigureAwait(false) == download && await download.ConfigureAwait(false) is { } item)
        {
            CancelNow(pulling);
            await ((Task)pull).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            _historyDownload = null;
            await InstallHistoryAsync(source, item, cancellationToken).ConfigureAwait(false);
            return TimeSpan.Zero;
        }

        await ((Task)pull).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        StopHistoryDownload();
        await download.ConfigureAwait(false);
        return await pull.ConfigureAwait(false);
    }

    private void StopHistoryDownload()
    {
        if (Interlocked.Exchange(ref _historyDownload, null) is { } download)
            CancelNow(download);
    }

    private async Task InstallContentAsync(IHistorySource source, PulledItem announcement, CancellationToken cancellationToken)
    {
        _longHistoryAnnouncement = null;
        SetState(new PullInterruption(PullState.Snapshot, ""), announcement);
        SnapshotAttempts++;
        try
        {
            long minRevision = Math.Max(1, group.Reader.CompactRevision);
            await InstallSnapshotAsync(source.ContentSnapshots, announcement, minRevision, 0, isAdoption: false, cancellationToken)
                .ConfigureAwait(false);
            LogHistoryOmitted(name, group.GroupId, group.Reader.LastApplied.HistoryOmittedThrough);
            DelayHistory(options.HistoryDelay);
        }
        catch (LeaderSiteException e) when (e.InnerException is SnapshotDeclinedException)
        {
            _isContentDeclined = true;
        }
    }

    /// <summary>Waits until the site wants the history and the upstream has it, and downloads it. Throws nothing.</summary>
    /// <returns>The upstream's last message about the table. Null if cancelled, or if the history is no longer of use.</returns>
    private async Task<PulledItem?> DownloadHistoryAsync(IHistorySource source, CancellationToken cancellationToken)
    {
        while (true)
        {
            TimeSpan remaining = time.GetElapsedTime(time.GetTimestamp(), _historyDueAt);
            await DelayAsync(remaining > TimeSpan.Zero ? remaining : options.HistoryDelay, cancellationToken).ConfigureAwait(false);
            if (cancellationToken.IsCancellationRequested || !group.Reader.LacksHistory)
                return null;
            if (!IsStreaming || !source.IsWanted)
                continue;
            try
            {
                // A large batch arrives in parts, and its first message has no commands yet.
                PulledItem item = await ReadOmittedRevisionAsync(cancellationToken).ConfigureAwait(false);
                if (item.Item is FeedItem.Commands or FeedItem.CaughtUp)
                {
                    await DownloadUntilShortAsync(source, cancellationToken).ConfigureAwait(false);
                    return item;
                }
            }
            catch (Exception e)
            {
                if (cancellationToken.IsCancellationRequested)
                    return null;
                LogHistoryNotFetched(name, group.GroupId, e.Message);
            }

            DelayHistory(_historyRetries.Next());
        }
    }

    /// <summary>Asks the upstream for the last revision that the table has left out.</summary>
    private ValueTask<PulledItem> ReadOmittedRevisionAsync(CancellationToken cancellationToken)
    {
        FeedPosition position = new(group.Reader.LastApplied.HistoryOmittedThrough, incarnation, null) { FollowedEpoch = Epoch };
        return site.PullAsync(name, position, cancellationToken).FirstAsync(cancellationToken);
    }

    /// <summary>Each download fetches the files that changed during the one before. Stops when another would gain little.</summary>
    private async Task DownloadUntilShortAsync(IHistorySource source, CancellationToken cancellationToken)
    {
        TimeSpan previous = TimeSpan.MaxValue;
        while (true)
        {
            long startedAt = time.GetTimestamp();
            await source.DownloadAsync(group, name, incarnation, cancellationToken).ConfigureAwait(false);
            TimeSpan duration = time.GetElapsedTime(startedAt);
            if (duration < ShortDownload || 2 * duration > previous)
                return;
            previous = duration;
        }
    }

    /// <summary>Replaces the table with a snapshot that has the history. A failure is only logged: the table works without.</summary>
    private async Task InstallHistoryAsync(IHistorySource source, PulledItem lastItem, CancellationToken cancellationToken)
    {
        SetState(PullState.CatchingUp, "");
        using CancellationTokenSource limit = new(_historyWaitLimits.Next(), time);
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(limit.Token, cancellationToken);
        try
        {
            // The stream's last proposals must be applied before the table's revision is read.
            if (await group.ReadBarrierAsync(linked.Token).ConfigureAwait(false) is { Succeeded: false } barrier)
                throw new IOException(barrier.Reason);
            long revision = group.Reader.Revision;
            await InstallSnapshotAsync(source.HistorySnapshots, lastItem, revision, revision, isAdoption: false, linked.Token)
                .ConfigureAwait(false);
        }
        catch (Exception e) when (e is LeaderSiteException or IOException or InvalidDataException or StorageException)
        {
            LogHistoryNotFetched(name, group.GroupId, e.Message);
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            LogHistoryNotFetched(name, group.GroupId, "the table's replication has waited too long for it");
        }

        DelayHistory(_historyRetries.Next());
    }

    private void DelayHistory(TimeSpan delay) => _historyDueAt = time.GetTimestamp() + (long)(delay.TotalSeconds * time.TimestampFrequency);

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {GroupId}) began without its history up to revision {Revision}")]
    private partial void LogHistoryOmitted(string table, long groupId, long revision);

    [LoggerMessage(LogLevel.Warning, "History of table {Table} (group {GroupId}) could not be fetched; the node tries again: {Reason}")]
    private partial void LogHistoryNotFetched(string table, long groupId, string reason);
}
