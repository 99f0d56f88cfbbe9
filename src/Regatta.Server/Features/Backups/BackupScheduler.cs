using Microsoft.Extensions.Logging;
using Regatta.Backups;
using Regatta.Server.Catalogue;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Features.Backups;

/// <summary>Backs up all tables at the configured interval.</summary>
/// <remarks>
/// <para>
/// Nodes that share a backup storage need no coordination. Each reads the time of the last backup from the storage, and their start times
/// are staggered. The node that made the last backup goes first, because it has the least to upload. The others follow in id order.
/// </para>
/// <para>
/// An up-to-date node measures the interval from when the last backup's data was current, not from when that backup was made. Otherwise a
/// disconnected site that keeps backing up stale data would postpone fresh backups.
/// </para>
/// <para>
/// A node leaves out its damaged tables. Such an incomplete backup postpones only the nodes that cannot supply any of those tables either.
/// </para>
/// </remarks>
internal sealed partial class BackupScheduler(
    ServerOptions server, LiveBackupSource tables, TableCatalogue catalogue, PeerRpcClient site, TimeProvider time,
    ILogger<BackupScheduler> logger) : ITableCopySource
{
    private static readonly TimeSpan MaxCheckInterval = TimeSpan.FromDays(1);
    private static readonly TimeSpan MinRetryDelay = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MaxRetryDelay = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan ShutdownTimeout = TimeSpan.FromSeconds(1);

    private readonly BackupOptions _options = server.Backup;
    private readonly long _startedAt = time.GetTimestamp();

    // The timestamp at which this node began its last successful backup, and that backup.
    private (long StartedAt, BackupManifest Manifest)? _lastLocalBackup;
    private volatile ObservedBackup? _newestBackup;

    /// <summary>How old the data in the newest complete backup is. If that is unknown, this is the node's uptime. Thread-safe.</summary>
    public TimeSpan NewestBackupAge =>
        _newestBackup is { Backup.Manifest.HasDataTime: true } newest
            ? newest.AgeWhenObserved + time.GetElapsedTime(newest.ObservedAt)
            : Uptime;

    /// <summary>The newest complete backup as of this node's last look at the storage, or null if none is known. Thread-safe.</summary>
    public StoredBackup? NewestBackup => _newestBackup?.Backup;

    /// <summary>Why the last attempt failed; null if it did not. Thread-safe.</summary>
    public string? LastError { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>The <see cref="CreatedBackup.Loss"/> of this node's backup, while that is the last one. Thread-safe.</summary>
    public string? StorageLoss { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>Why old backups were not pruned after this node's backup; null if they were. Thread-safe.</summary>
    public string? PruneError { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>The damaged tables that the last backup has left out. Thread-safe.</summary>
    public IReadOnlyList<string> SkippedDamagedTables { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }
        = [];

    private TimeSpan Uptime => time.GetElapsedTime(_startedAt);

    /// <summary>A follower node that has not reached the leader site since its start does not know how old its data is.</summary>
    private bool IsLocalBackupUndated => _lastLocalBackup is { Manifest.HasDataTime: false };

    private bool CanReplaceUndatedBackup => IsLocalBackupUndated && tables.IsFresherThan(_options.Interval);

    public string? DescribeCopyOf(string table)
    {
        if (NewestBackup is not { } backup)
            return null;
        if (backup.Manifest.Tables.FirstOrDefault(entry => entry.Name == table) is not { } backedUp)
            return null;
        return $"backup {backup.Id} has revision {backedUp.Revision}";
    }

    /// <summary>Makes scheduled backups until cancelled. Throws immediately if the backup storage cannot be opened.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        RunAsync(BackupStorageFactory.Open(_options.Storage, _options.EncryptionKeyFile, time), cancellationToken);

    private async Task RunAsync(IBackupStorage storage, CancellationToken cancellationToken)
    {
        using (storage)
        {
            BackupRepository backups = new(storage, time);
            Task loop = Task.Run(
                () => WorkLoop.RunAsync(token => BackUpIfDueAsync(backups, token), [], time, logger, cancellationToken),
                CancellationToken.None);
            await loop.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (loop.IsFaulted)
                await loop;
            // Wait only briefly for the loop to end, because I/O on a network file system can hang.
            await loop.WaitAsync(ShutdownTimeout, time, CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <returns>The delay before the next check.</returns>
    private async Task<TimeSpan> BackUpIfDueAsync(BackupRepository backups, CancellationToken token)
    {
        try
        {
            TimeSpan remaining = await TimeUntilDueAsync(backups, token);
            if (remaining > TimeSpan.Zero)
            {
                LastError = null;
                if (SkippedDamagedTables is [] && !IsLocalBackupUndated)
                    return remaining < MaxCheckInterval ? remaining : MaxCheckInterval;
                await WaitForBetterDataAsync(remaining, token);
                return TimeSpan.Zero;
            }

            long startedAt = time.GetTimestamp();
            CreatedBackup created = await backups.CreateAsync(tables, [], new Progress<BackupProgress>(), token);
            SkippedDamagedTables = created.Backup.Manifest.MissingTables;
            _lastLocalBackup = (startedAt, created.Backup.Manifest);
            LogCreated(created.Backup.Id, _options.Storage, created.UploadedBytes);
            foreach (string table in SkippedDamagedTables)
                LogIncomplete(created.Backup.Id, table);
            foreach (string file in created.RepairedFiles)
                LogRepaired(file, _options.Storage);
            StorageLoss = created.Loss;
            if (created.Loss is { } loss)
                LogFailed(_options.Storage, loss);
            PruneError = await PruneAsync(backups, token);
            if (PruneError is { } problem)
                LogNotPruned(_options.Storage, problem);
            LastError = null;
            return TimeSpan.Zero;
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            LastError = e.Message;
            LogFailed(_options.Storage, e.Message);
            // Retry quickly just after startup, and more slowly later. On a new follower node, backups are expected to fail until the node
            // has fetched its tables.
            return TimeSpan.FromTicks(Math.Clamp(Uptime.Ticks, MinRetryDelay.Ticks, MaxRetryDelay.Ticks));
        }
    }

    /// <summary>
    /// Waits until this node can supply a table that the last backup lacks, or current data in place of its undated backup. Waits no
    /// longer than the given time.
    /// </summary>
    private async Task WaitForBetterDataAsync(TimeSpan remaining, CancellationToken token)
    {
        do
        {
            await Task.Delay(remaining < MinRetryDelay ? remaining : MinRetryDelay, time, token);
            remaining -= MinRetryDelay;
        }
        while (remaining > TimeSpan.Zero && SkippedDamagedTables.All(tables.IsDamaged) && !CanReplaceUndatedBackup);
    }

    /// <returns>Why old backups remain, or null.</returns>
    private async Task<string?> PruneAsync(BackupRepository backups, CancellationToken token)
    {
        if (_options.Keep <= 0)
            return null;
        try
        {
            BackupPruneResult pruned = await backups.PruneAsync((int)_options.Keep, scheduledOnly: true, token);
            return pruned.KeptBackupWarnings is [var first, ..] ? first : null;
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            return e.Message;
        }
    }

    private async Task<TimeSpan> TimeUntilDueAsync(BackupRepository backups, CancellationToken token)
    {
        int rank = site.NodeIds.IndexOf(server.RaftNodeId);
        TimeSpan stagger = _options.Interval / 4;
        ulong epoch = (ulong)catalogue.Group.Reader.Epoch.Number;
        string[] damaged = tables.GetDamagedTables();
        (StoredBackup? last, StoredBackup? newest) = await backups.FindLatestScheduledAsync(catalogue.HistoryId, epoch, damaged, token);
        StoredBackup? complete = newest;
        if (newest is { Manifest.IsComplete: false })
            (_, complete) = await backups.FindLatestScheduledAsync(catalogue.HistoryId, epoch, optionalTables: [], token);
        SkippedDamagedTables = last?.Manifest.MissingTables ?? [];
        if (last?.Manifest.Node != tables.NodeName)
            (PruneError, StorageLoss) = (null, null);
        if (CanReplaceUndatedBackup)
            _lastLocalBackup = null;
        DateTimeOffset now = time.GetUtcNow();
        TimeSpan? localRemaining = RemainingAfterLocalBackup(damaged);
        bool isMisdated = last?.Manifest.Created > now + stagger;
        if (isMisdated)
            LogMisdated(last!.Id, now);
        // Backups from before the leader site's promotion do not count, and neither does a date in the future. The next backup is then due
        // one interval after this node's last one. If this node has made none, one is due at startup, with the nodes staggered.
        if (last is null || newest is null || isMisdated)
            return localRemaining ?? (rank * stagger) - Uptime;
        if (complete is not null && complete.Id != NewestBackup?.Id)
            _newestBackup = new(complete, now > complete.Manifest.AsOf ? now - complete.Manifest.AsOf : TimeSpan.Zero, time.GetTimestamp());
        TimeSpan remaining = StartOfInterval(last.Manifest, newest.Manifest, turn: (rank + 1) * stagger) + _options.Interval - now;
        return localRemaining > remaining ? localRemaining.Value : remaining;
    }

    /// <returns>Null if this node has made no backup, or can now supply a table that its last one lacks.</returns>
    private TimeSpan? RemainingAfterLocalBackup(string[] damaged)
    {
        if (_lastLocalBackup is not { } local || local.Manifest.MissingTables.Except(damaged).Any())
            return null;
        return _options.Interval - time.GetElapsedTime(local.StartedAt);
    }

    /// <summary>
    /// An up-to-date node schedules by the age of the backed-up data, so that another node's recent backup of old data does not delay it. A
    /// stale node schedules by when the last backup was made instead. It has only old data to back up, so the first rule would make it
    /// back up continuously.
    /// </summary>
    /// <param name="turn">How much longer this node waits after another node's backup.</param>
    private DateTimeOffset StartOfInterval(BackupManifest last, BackupManifest newest, TimeSpan turn)
    {
        bool isFresh = tables.IsFresherThan(_options.Interval);
        BackupManifest reference = isFresh ? newest : last;
        bool isReplaceable = isFresh && !reference.HasDataTime;
        if (reference.Node == tables.NodeName && !isReplaceable)
            return reference.Created;
        if (isFresh)
            return reference.AsOf + turn;
        return reference.Created + turn;
    }

    /// <summary>A backup, and the age of its data at a timestamp. From then on it ages by the monotonic clock.</summary>
    private sealed record ObservedBackup(StoredBackup Backup, TimeSpan AgeWhenObserved, long ObservedAt);

    [LoggerMessage(LogLevel.Warning, "Backup {Backup} is dated in the future, so a clock is or was wrong; this node's shows {Now:u}")]
    private partial void LogMisdated(string backup, DateTimeOffset now);

    [LoggerMessage(LogLevel.Warning, "Backup file {File} in {Storage} was damaged or unreadable, and was uploaded again")]
    private partial void LogRepaired(string file, string storage);

    [LoggerMessage(LogLevel.Warning, "Backup {Backup} is incomplete: this node has no good copy of table {Table}")]
    private partial void LogIncomplete(string backup, string table);

    [LoggerMessage(LogLevel.Warning, "Pruning of backups in {Storage} failed: {Reason}")]
    private partial void LogNotPruned(string storage, string reason);

    [LoggerMessage(LogLevel.Information, "Backup {Backup} was made in {Storage}; {Bytes} bytes were new")]
    private partial void LogCreated(string backup, string storage, long bytes);

    [LoggerMessage(LogLevel.Warning, "Scheduled backup in {Storage} failed: {Reason}")]
    private partial void LogFailed(string storage, string reason);
}
