using Microsoft.Extensions.Logging;
using Regatta.Backups;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Features.Purges;

/// <summary>Finds purged history in this node's tables, quarantine directory and backup storage. Thread-safe.</summary>
internal sealed partial class PurgeRemnantFinder(
    TablePurger purger, IGroupHost host, TableCatalogue catalogue, ServedTables served, ServerOptions options, TimeProvider time,
    ILogger<PurgeRemnantFinder> logger)
{
    // The maximum number of items in each list, to keep the report small.
    private const int MaxListedNames = 10;

    private static readonly TimeSpan BackupListingTimeout = TimeSpan.FromMinutes(1);

    private readonly WakeAllSignal _backupListingRequested = new();
    private volatile PurgeProgress? _progressAtListingRequest;
    private volatile BackupListing? _lastBackupListing;

    public Task RunBackupListingLoopAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(ListBackupsAsync, [_backupListingRequested], time, logger, stopping);

    /// <returns>Null if no purge was ever requested, or this node has not processed the latest request yet.</returns>
    public PurgeReport? CreateReport()
    {
        PurgeOrder[] orders = catalogue.Read(PurgeOrder.ReadAll);
        if (orders is not [.., var latest] || served.Snapshot.CatalogueRevision < latest.ModRevision)
            return null;
        CatalogueState state = catalogue.Read();
        PurgeReport report = new() { Order = CommandProtoMapper.Id(latest.Id) };
        foreach (PurgeOrder order in orders)
            Add(order, purger.GetUnfinishedReasons(order, state), needsOperator: false);
        foreach (Remnant unfinished in report.Remnants)
            unfinished.IsInProgress = purger.IsRewriting;

        // List the backups again whenever the purge makes progress. A backup taken after the last listing, but before a table was purged,
        // still contains that table's history.
        PurgeProgress progress = new(latest.Id, string.Join(',', report.Remnants.Select(static remnant => remnant.Table)));
        foreach (PurgeOrder order in orders)
        {
            Add(order, FindInQuarantine(order), needsOperator: true);
            if (_lastBackupListing is { } listing && listing.ProgressAtRequest == progress)
                Add(order, FindInBackups(order, listing), needsOperator: true);
            else if (options.Backup.Storage.Length > 0)
            {
                Add(order, ["its backups have not been checked yet"], needsOperator: false);
                _progressAtListingRequest = progress;
                _backupListingRequested.Raise();
            }
        }

        return report;

        void Add(PurgeOrder order, IEnumerable<string> descriptions, bool needsOperator) =>
            report.Remnants.AddRange(descriptions.Take(MaxListedNames).Select(
                text =>
                    new Remnant { Table = order.Table, NodeId = (ulong)options.RaftNodeId, What = text, NeedsOperator = needsOperator }));
    }

    private static string FormatNames(string[] names) =>
        string.Join(", ", names.Take(MaxListedNames)) + (names.Length > MaxListedNames ? $", ... {names[^1]} ({names.Length} in all)" : "");

    private IEnumerable<string> FindInQuarantine(PurgeOrder order)
    {
        ILookup<string, string> tables =
            host.ReplacedCopies.ToLookup(static state => state.QuarantineDirectory, static state => state.History.Table);
        return host.Purges.QuarantinePaths.Where(path => !tables.Contains(path) || tables[path].Any(order.AppliesTo))
            .Select(path => $"{(tables.Contains(path) ? "surplus" : "an unknown table")} in quarantine/{Path.GetFileName(path)}");
    }

    private IEnumerable<string> FindInBackups(PurgeOrder order, BackupListing listing)
    {
        if (listing.Backups is not { } backups)
        {
            yield return "its backups cannot be listed; see the node's log";
            yield break;
        }

        bool isAllowed = served.Snapshot.Placement?.Covers(order.Table) != false;
        string[] backupIds =
            [.. backups.Readable.Where(backup => backup.Manifest.Tables.Any(HasHistory)).Select(static backup => backup.Id)];
        if (backupIds.Length > 0)
            yield return $"backups {FormatNames(backupIds)}";
        if (backups.Unreadable.Count > 0)
            yield return $"unreadable backups {FormatNames([.. backups.Unreadable.Select(static backup => backup.Id)])}";
        if (listing.OrphanedFiles.Length > 0)
            yield return $"files of pruned or unfinished backups: {FormatNames(listing.OrphanedFiles)}";

        bool HasHistory(BackedUpTable copy)
        {
            bool isPurged = copy.Incarnation == (ulong)order.Incarnation && copy.PurgedThrough >= (ulong)order.Through;
            bool mayBeKept = isAllowed && isPurged;
            return order.AppliesTo(copy.Name) && !mayBeKept;
        }
    }

    private async Task<TimeSpan> ListBackupsAsync(CancellationToken stopping)
    {
        if (_progressAtListingRequest is not { } progress || progress == _lastBackupListing?.ProgressAtRequest)
            return Timeout.InfiniteTimeSpan;
        try
        {
            // List on another thread and with a timeout, because I/O on a network file system can hang.
            _lastBackupListing = await Task.Run(ReadAsync, stopping).WaitAsync(BackupListingTimeout, time, stopping);
        }
        catch (Exception e) when (!stopping.IsCancellationRequested)
        {
            LogNotListed(options.Backup.Storage, e.Message);
            _lastBackupListing = new BackupListing(progress, Backups: null, []);
        }

        return Timeout.InfiniteTimeSpan;

        async Task<BackupListing> ReadAsync()
        {
            using IBackupStorage storage = BackupStorageFactory.Open(options.Backup.Storage, options.Backup.EncryptionKeyFile, time);
            BackupRepository set = new(storage, time);
            BackupList backups = await set.ListAsync(stopping);
            return new BackupListing(progress, backups, await set.ListUnreferencedFilesAsync(backups, stopping));
        }
    }

    private sealed record PurgeProgress(Guid OrderId, string UnfinishedTables);

    /// <param name="Backups">Null if the backup storage could not be read.</param>
    /// <param name="OrphanedFiles">The files that belong to none of the listed backups.</param>
    private sealed record BackupListing(PurgeProgress ProgressAtRequest, BackupList? Backups, string[] OrphanedFiles);

    [LoggerMessage(LogLevel.Warning, "Backups in {Storage} could not be checked for purged history: {Reason}")]
    private partial void LogNotListed(string storage, string reason);
}
