using Microsoft.Extensions.Logging;
using Regatta.Backups;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Operations.Backups;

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
/// </remarks>
internal sealed partial class BackupSchedule(
    ServerOptions server, NodeTables tables, TableCatalogue catalogue, SiteRpc site, TimeProvider time, ILogger<BackupSchedule> logger)
{
    private static readonly TimeSpan LongestPause = TimeSpan.FromDays(1);
    private static readonly TimeSpan FirstRetryPause = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryPause = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan CloseTime = TimeSpan.FromSeconds(1);

    private readonly BackupOptions _options = server.Backup;
    private readonly DateTimeOffset _start = time.GetUtcNow();
    private DateTimeOffset _lastOwn = DateTimeOffset.MinValue;

    /// <summary>How old the data in the newest complete backup is. If there is no backup, this is the node's uptime. Thread-safe.</summary>
    public TimeSpan Age => time.GetUtcNow() - (Newest?.Manifest.AsOf ?? _start);

    /// <summary>The newest complete backup as of this node's last look at the storage, or null if none is known. Thread-safe.</summary>
    public StoredBackup? Newest { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>Why the last attempt failed; null if it did not. Thread-safe.</summary>
    public string? Failure { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>Makes scheduled backups until cancelled. Throws immediately if the backup storage cannot be opened.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        RunAsync(BackupStorage.Open(_options.Storage, _options.EncryptionKeyFile, time), cancellationToken);

    private async Task RunAsync(IBackupStorage storage, CancellationToken cancellationToken)
    {
        using (storage)
        {
            BackupSet backups = new(storage, time);
            Task running = Task.Run(
                () => WorkLoop.RunAsync(token => PassAsync(backups, token), [], time, logger, cancellationToken), CancellationToken.None);
            await running.WaitAsync(cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (running.IsFaulted)
                await running;
            // Wait only briefly for the loop to end, because I/O on a network file system can hang.
            await running.WaitAsync(CloseTime, time, CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>Makes a backup if it is time for one.</summary>
    /// <returns>The delay before the next check.</returns>
    private async Task<TimeSpan> PassAsync(BackupSet backups, CancellationToken token)
    {
        try
        {
            TimeSpan left = await LeftAsync(backups, token);
            if (left > TimeSpan.Zero)
            {
                Failure = null;
                return left < LongestPause ? left : LongestPause;
            }

            CreatedBackup created = await backups.CreateAsync(tables, [], new Progress<BackupProgress>(), token);
            _lastOwn = created.Backup.Manifest.Created;
            LogCreated(created.Backup.Id, _options.Storage, created.Sent);
            if (_options.Keep > 0)
                await backups.DeleteAsync((int)_options.Keep, onlyOfNodes: true, token);
            Failure = null;
            return TimeSpan.Zero;
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            Failure = e.Message;
            LogFailed(_options.Storage, e.Message);
            // Retry quickly just after startup, and more slowly later. On a new follower node, backups are expected to fail until the node
            // has fetched its tables.
            return TimeSpan.FromTicks(Math.Clamp((time.GetUtcNow() - _start).Ticks, FirstRetryPause.Ticks, RetryPause.Ticks));
        }
    }

    private async Task<TimeSpan> LeftAsync(BackupSet backups, CancellationToken token)
    {
        int rank = site.Nodes.IndexOf(server.RaftNodeId);
        TimeSpan turn = _options.Interval / 4;
        StoredBackup? last = await backups.LastOfNodesAsync(catalogue.History, token);
        // Ignore backups whose data predates the current leader site's promotion. If there are no others, the next backup is due one
        // interval after this node's last one. If this node has made none since it started, one is due at startup, after a delay that
        // staggers the nodes.
        if (last is null || await backups.NewestOfNodesAsync((ulong)catalogue.Group.Reader.Epoch.Number, token) is not { } newest)
            return (_lastOwn > _start ? _lastOwn + _options.Interval : _start + rank * turn) - time.GetUtcNow();
        Newest = newest;
        // An up-to-date node schedules by the age of the backed-up data, so that another node's recent backup of old data does not delay
        // it. A stale node schedules by when the last backup was made instead. It has only old data to back up, so the first rule would
        // make it back up continuously.
        bool isFresh = tables.IsFresherThan(_options.Interval);
        BackupManifest counted = (isFresh ? newest : last).Manifest;
        DateTimeOffset since = counted.Node == tables.Node
            ? counted.Created
            : (isFresh ? counted.AsOf : counted.Created) + (rank + 1) * turn;
        return (since > _lastOwn ? since : _lastOwn) + _options.Interval - time.GetUtcNow();
    }

    [LoggerMessage(LogLevel.Information, "Backup {Backup} was made in {Storage}; {Bytes} bytes were new")]
    private partial void LogCreated(string backup, string storage, long bytes);

    [LoggerMessage(LogLevel.Warning, "Scheduled backup in {Storage} failed: {Reason}")]
    private partial void LogFailed(string storage, string reason);
}
