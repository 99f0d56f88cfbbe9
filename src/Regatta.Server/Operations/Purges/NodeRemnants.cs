using Microsoft.Extensions.Logging;
using Regatta.Backups;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Operations.Purges;

/// <summary>
/// Finds purged history that this node still holds in its tables, its quarantine directory or its backup storage. Thread-safe.
/// </summary>
internal sealed partial class NodeRemnants(
    TablePurger purger, IGroupHost host, TableCatalogue catalogue, ServedTables served, ServerOptions options, TimeProvider time,
    ILogger<NodeRemnants> logger)
{
    // The maximum number of items in each list, to keep the report small.
    private const int MostNames = 10;

    private static readonly TimeSpan ListingTimeout = TimeSpan.FromMinutes(1);

    private readonly Signal _wanted = new();
    private volatile Progress? _due;
    private volatile Listing? _listing;

    /// <summary>Lists the backups in the background whenever <see cref="Report"/> needs a fresh listing. Runs until cancelled.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(ListAsync, [_wanted], time, logger, stopping);

    /// <summary>Reports where this node still holds history that should be purged.</summary>
    /// <returns>
    /// Null if no purge was ever requested, or if this node has not yet processed the catalogue up to the latest purge request.
    /// </returns>
    public PurgeReport? Report()
    {
        if (catalogue.Read(PurgeOrder.ReadAll) is not [.., var latest] orders || served.Snapshot.Revision < latest.Written)
            return null;
        CatalogueState state = catalogue.Read();
        PurgeReport report = new() { Order = CommandMessages.Id(latest.Id) };
        foreach (PurgeOrder order in orders)
            Add(order, purger.Unfinished(order, state), needsOperator: false);
        foreach (Remnant unfinished in report.Remnants)
            unfinished.IsInProgress = purger.IsRewriting;

        // List the backups again whenever the purge makes progress. A backup taken after the last listing, but before a table was purged,
        // still contains that table's history.
        Progress now = new(latest.Id, string.Join(',', report.Remnants.Select(static one => one.Table)));
        foreach (PurgeOrder order in orders)
        {
            Add(order, Quarantined(order), needsOperator: true);
            if (_listing is { } listing && listing.After == now)
                Add(order, BackedUp(order, listing), needsOperator: true);
            else if (options.Backup.Storage.Length > 0)
            {
                Add(order, ["its backups have not been checked yet"], needsOperator: false);
                _due = now;
                _wanted.Raise();
            }
        }

        return report;

        void Add(PurgeOrder order, IEnumerable<string> found, bool needsOperator) => report.Remnants.AddRange(found.Take(MostNames).Select(
            what => new Remnant { Table = order.Table, NodeId = (ulong)options.RaftNodeId, What = what, NeedsOperator = needsOperator }));
    }

    private static string Names(string[] names) =>
        string.Join(", ", names.Take(MostNames)) + (names.Length > MostNames ? $", ... {names[^1]} ({names.Length} in all)" : "");

    private IEnumerable<string> Quarantined(PurgeOrder order)
    {
        ILookup<string, string> tables = host.Replaced.ToLookup(static one => one.Directory, static one => one.History.Table);
        return host.Purges.Quarantined.Where(path => !tables.Contains(path) || tables[path].Any(order.Concerns))
            .Select(path => $"{(tables.Contains(path) ? "surplus" : "an unknown table")} in quarantine/{Path.GetFileName(path)}");
    }

    private IEnumerable<string> BackedUp(PurgeOrder order, Listing listing)
    {
        if (listing.Backups is not { } backups)
        {
            yield return "its backups cannot be listed; see the node's log";
            yield break;
        }

        bool mayHave = served.Snapshot.Placement?.Covers(order.Table) != false;
        string[] having = [.. backups.All.Where(backup => backup.Manifest.Tables.Any(HasHistory)).Select(static backup => backup.Id)];
        if (having.Length > 0)
            yield return $"backups {Names(having)}";
        if (backups.Unreadable.Count > 0)
            yield return $"unreadable backups {Names([.. backups.Unreadable.Select(static backup => backup.Id)])}";
        if (listing.LooseFiles.Length > 0)
            yield return $"files of pruned or unfinished backups: {Names(listing.LooseFiles)}";

        bool HasHistory(BackedUpTable copy) => order.Concerns(copy.Name)
            && !(mayHave && copy.Incarnation == (ulong)order.Incarnation && copy.PurgedThrough >= (ulong)order.Through);
    }

    private async Task<TimeSpan> ListAsync(CancellationToken stopping)
    {
        if (_due is not { } due || due == _listing?.After)
            return Timeout.InfiniteTimeSpan;
        try
        {
            // List on another thread and with a timeout, because I/O on a network file system can hang.
            _listing = await Task.Run(ReadAsync, stopping).WaitAsync(ListingTimeout, time, stopping);
        }
        catch (Exception e) when (!stopping.IsCancellationRequested)
        {
            LogNotListed(options.Backup.Storage, e.Message);
            _listing = new Listing(due, Backups: null, []);
        }

        return Timeout.InfiniteTimeSpan;

        async Task<Listing> ReadAsync()
        {
            using IBackupStorage storage = BackupStorage.Open(options.Backup.Storage, options.Backup.EncryptionKeyFile, time);
            BackupSet set = new(storage, time);
            BackupList backups = await set.ListAsync(stopping);
            return new Listing(due, backups, await set.ListOtherFilesAsync(backups, stopping));
        }
    }

    /// <summary>This node's purge progress: the id of the latest purge request, and the tables that are not yet purged.</summary>
    private sealed record Progress(Guid Order, string Unfinished);

    /// <summary>A listing of the backup storage.</summary>
    /// <param name="After">This node's purge progress when the listing was requested.</param>
    /// <param name="Backups">Null if the backup storage could not be read.</param>
    /// <param name="LooseFiles">The files that belong to none of the listed backups.</param>
    private sealed record Listing(Progress After, BackupList? Backups, string[] LooseFiles);

    [LoggerMessage(LogLevel.Warning, "Backups in {Storage} could not be checked for purged history: {Reason}")]
    private partial void LogNotListed(string storage, string reason);
}
