using System.Collections.Concurrent;
using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Starts and stops this node's Raft groups to match the tables listed in the catalogue. A pass runs at startup and after every catalogue
/// change.
/// </summary>
/// <remarks>
/// Each pass compares the actual state with the desired state, so it also finishes any work that a crash interrupted. A group's data is
/// deleted only if the group has a tombstone. Data of an unknown group is moved to a quarantine directory before a new table can reuse the
/// group's id.
/// </remarks>
internal sealed partial class TableReconciler(
    IGroupHost host, TableCatalogue catalogue, ServerOptions options, ServedTables served, InitialSyncStore initialSync,
    SiteLeadership leadership, SitePlacements placements, ReconciledTables reconciled, TimeProvider time, ILogger<TableReconciler> logger)
{
    // Tables are opened in parallel, because opening one mostly waits for disk I/O.
    private const int MaxParallelStarts = 8;

    private const int MaxLoggedNames = 10;

    private readonly Dictionary<long, ServedTable> _runningTables = [];
    private readonly ConcurrentDictionary<string, (long GroupId, ServerError Reason)> _faults = new(StringComparer.Ordinal);
    private ImmutableArray<CatalogueTable> _tablesOverLimit = [];
    private bool _isNearTableLimit;
    private CatalogueVersion _seenCatalogueVersion;

    private readonly TableCountLimit _tableCountLimit = new(options.RaftNodeId, options.OpenFiles);

    /// <summary>
    /// Runs a reconciliation pass after every catalogue change, until cancelled. Call <see cref="ReconcileAsync"/> once before this.
    /// </summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        try
        {
            while (true)
            {
                // Check explicitly, because the calls below might not throw: the wait returns at once after a change, and a cancelled
                // barrier returns a failure.
                cancellationToken.ThrowIfCancellationRequested();
                // If a snapshot has just replaced the catalogue, catch up with a read barrier first. The snapshot might not list the newest
                // tables, and ReconcileAsync moves the data of any unlisted table to a quarantine directory.
                if (!await WaitForChangeAsync(cancellationToken)
                    && !(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
                    continue;
                await ReconcileAsync(cancellationToken);
            }
        }
        finally
        {
            reconciled.FailWaiters();
        }
    }

    /// <summary>Runs one pass that makes this node's Raft groups match the catalogue. Calls must not overlap.</summary>
    /// <remarks>
    /// Run a read barrier on the catalogue first. A stale catalogue might not list the newest groups, and the pass would stop them and move
    /// their data to the quarantine directory.
    /// </remarks>
    public async Task ReconcileAsync(CancellationToken cancellationToken)
    {
        CatalogueState state = await OpenListedAsync(cancellationToken);
        // Collect the open tables: the running ones, and the old ones that are still served while their restored replacements are fetched.
        // If a recovery has undone the restore, the old table can be in both sets, so remove duplicates.
        Dictionary<long, ServedTable> openBefore =
            _runningTables.Values.Concat(PendingReplacements.Select(static table => table.Predecessor!))
                .DistinctBy(static table => table.Group.GroupId).ToDictionary(static table => table.Group.GroupId);
        ImmutableArray<long> removedGroups = [.. _runningTables.Keys.Except(state.TablesIncludingRestores.Select(table => table.GroupId))];
        foreach (long groupId in removedGroups)
            _runningTables.Remove(groupId);
        await KeepReplacedAsync(state, openBefore, cancellationToken);
        // Stop serving deleted tables before stopping their Raft groups.
        Publish(state, unavailable: []);
        if (await DropAsync(state.DeletedGroupIds, cancellationToken) && !_tablesOverLimit.IsEmpty)
        {
            await StartMissingAsync(state, skipDivergenceCheck: false, cancellationToken);
            Publish(state, unavailable: []);
        }

        reconciled.RecordPass(_seenCatalogueVersion, state);
    }

    /// <summary>
    /// Serves the tables on this node's disk when the site has no quorum at startup. Unlike a normal pass, it neither creates nor deletes
    /// tables, because the local catalogue might be outdated.
    /// </summary>
    /// <returns>
    /// False if the catalogue on disk might be older than the one that this node used before it restarted. Nothing is served then, because
    /// that could bring back old access rules.
    /// </returns>
    public async Task<bool> TryServeLocalAsync(CancellationToken cancellationToken)
    {
        if (!host.CanServeLocalCopy(CatalogueKeys.CatalogueGroupId, requireFlushedLog: true))
            return false;
        CatalogueState state = ReadCatalogue();
        ILookup<bool, CatalogueTable> isUsable =
            state.Tables.ToLookup(table => host.CanServeLocalCopy(table.GroupId, requireFlushedLog: false));
        await StartMissingAsync(state with { Tables = [.. isUsable[true]], Restores = [] }, skipDivergenceCheck: true, cancellationToken);
        await KeepReplacedAsync(state, openBefore: [], cancellationToken);
        Publish(state, unavailable: isUsable[false]);
        return true;
    }

    /// <returns>A catalogue state in which every listed table has either been opened or failed to open.</returns>
    private async Task<CatalogueState> OpenListedAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            SiteEpoch epoch = catalogue.Epoch;
            CatalogueState state = ReadCatalogue();
            _seenCatalogueVersion = new CatalogueVersion(epoch, state.Revision);
            ForgetRenamed(state);
            ClearRepairedFaults();
            await QuarantineUnknownAsync(state, cancellationToken);
            if (await StartMissingAsync(state, skipDivergenceCheck: false, cancellationToken))
                return state;
            // A table was deleted or replaced while being opened. Reread the catalogue, so that a replacement is not reported as missing.
            while (!(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
                cancellationToken.ThrowIfCancellationRequested();
        }
    }

    /// <returns>False if a table was deleted or replaced while it was being opened.</returns>
    private async Task<bool> StartMissingAsync(CatalogueState state, bool skipDivergenceCheck, CancellationToken cancellationToken)
    {
        ImmutableArray<CatalogueTable> missing = SelectWithinLimit([.. state.TablesIncludingRestores.Where(
            table => !_runningTables.ContainsKey(table.GroupId)
                && !(_faults.TryGetValue(table.Name, out var fault) && fault.GroupId == table.GroupId))]);
        if (missing.IsEmpty)
            return true;
        bool isCurrent = true;
        HashSet<long> onDisk = [.. host.GroupsOnDisk];
        initialSync.ExpectGroups(
            [.. missing.Where(table => !onDisk.Contains(table.GroupId) && !leadership.HasCreatedTable(table.IncarnationNumber))
                .Select(static table => table.GroupId)],
            onDisk, missing);
        ConcurrentBag<ServedTable> started = [];
        await using DeletedTableStartCanceller starts = new(catalogue, state, missing, cancellationToken);
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = MaxParallelStarts, CancellationToken = starts.AllStartsToken };
        await Parallel.ForEachAsync(missing, parallel, async (table, token) =>
        {
            using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(token, starts.GetDeletionToken(table));
            try
            {
                started.Add(await StartAsync(table, skipDivergenceCheck, linked.Token));
                _faults.TryRemove(table.Name, out _);
            }
            catch (Exception e) when (e is InvalidDataException or StorageRefusedException)
            {
                // Record the error for calls to the damaged table, and keep serving the other tables. Disk failures are not caught here,
                // and stop the node.
                _faults[table.Name] =
                    (table.GroupId, new ServerError(ErrorKind.DataLoss, $"table '{table.Name}' cannot be opened: {e.Message}"));
                LogStartFailed(e, table.Name, table.GroupId);
            }
            catch (OperationCanceledException)
                when (starts.GetDeletionToken(table).IsCancellationRequested && !token.IsCancellationRequested)
            {
                isCurrent = false;
                LogGivenUp(table.Name, table.GroupId);
            }
        });
        foreach (ServedTable table in started)
            _runningTables.Add(table.Group.GroupId, table);
        return isCurrent;
    }

    /// <summary>
    /// Selects the tables that fit within the open-file limit, because a node that runs out of file descriptors cannot write. Older tables
    /// take priority, so a new table never displaces one that is in use.
    /// </summary>
    private ImmutableArray<CatalogueTable> SelectWithinLimit(ImmutableArray<CatalogueTable> missing)
    {
        int freeSlots = Math.Max(0, _tableCountLimit.MaxOpenTables - _runningTables.Count);
        ImmutableArray<CatalogueTable> previous = _tablesOverLimit;
        _tablesOverLimit = missing.Length <= freeSlots ? [] : [.. missing.OrderBy(static table => table.GroupId).Skip(freeSlots)];
        if (_tablesOverLimit.Except(previous).Any())
            LogNotOpened(_tablesOverLimit.Length, _tableCountLimit.MaxOpenTables, _tableCountLimit.MaxOpenFiles, string.Join(
                ", ", _tablesOverLimit.Take(MaxLoggedNames).Select(static table => table.Name)));
        bool isNear = _tableCountLimit.IsNearLimit(_runningTables.Count + missing.Length);
        if (isNear && !_isNearTableLimit)
            LogNearLimit(_runningTables.Count + missing.Length, _tableCountLimit.MaxTables);
        _isNearTableLimit = isNear;
        return _tablesOverLimit.IsEmpty ? missing : [.. missing.Except(_tablesOverLimit)];
    }

    // Uses the final name even if the table is still hidden during a restore. The Raft group is not restarted when the restore ends, and
    // it uses this name to label any writes that it discards.
    private GroupSpec CreateSpec(CatalogueTable table) =>
        new(table.GroupId, table.FinalName, new Incarnation(catalogue.HistoryId, table.IncarnationNumber));

    private async Task<ServedTable> StartAsync(CatalogueTable table, bool skipDivergenceCheck, CancellationToken cancellationToken)
    {
        GroupSpec spec = CreateSpec(table) with { ServesBeforeHistoryCheck = skipDivergenceCheck };
        catalogue.Retirements.Load(table.GroupId);
        ITableGroup group = await host.StartAsync(spec, cancellationToken);
        LogStarted(table.Name, table.GroupId, group.Reader.Revision);
        return new ServedTable(table.Name, spec.Incarnation, new DeletionAwareGroup(group, catalogue), options.RaftNodeId)
        {
            FirstRevision = table.FirstRevision,
            GoShardId = table.GoShardId,
            RequestLimits = options.LimitsOf(table.Name),
            InitialSync = initialSync.Get(table.GroupId),
            FindDamage = () => host.Repairs.GetDamage(table.GroupId),
            FindForcedEpoch = catalogue.FindForcedEpoch,
            OpenedAt = time.GetTimestamp(),
        };
    }

    private void Publish(CatalogueState state, IEnumerable<CatalogueTable> unavailable)
    {
        foreach ((string name, (long groupId, _)) in _faults)
        {
            if (!state.TablesIncludingRestores.Any(table => table.Name == name && table.GroupId == groupId))
                _faults.TryRemove(name, out _);
        }
        IEnumerable<KeyValuePair<string, ServerError>> faults = _faults.Select(
            static fault => KeyValuePair.Create(fault.Key, fault.Value.Reason));
        foreach (CatalogueTable table in state.Tables)
            _runningTables.GetValueOrDefault(table.GroupId)?.IsReadOnlyForImport = state.IsReadOnlyForImport(table);
        // Leave out tables that are still being restored. Their Raft groups are running, but clients must not use them yet.
        HashSet<long> visibleGroups = [.. state.Tables.Select(static table => table.GroupId)];
        ILookup<bool, ServedTable> isExcluded =
            _runningTables.Values.Where(table => visibleGroups.Contains(table.Group.GroupId)).ToLookup(IsExcluded);
        ResetInitialSync([.. isExcluded[true]]);
        served.Publish(new ServedTableSet(
            isExcluded[false], faults
                .Concat(_tablesOverLimit.Select(table => KeyValuePair.Create(table.Name, _tableCountLimit.NotOpenedError(table.Name))))
                .Concat(unavailable.Select(static table => KeyValuePair.Create(table.Name, ServerError.Unavailable(
                    $"this node has no usable copy of table '{table.Name}', and cannot get one "
                        + "until a majority of the site's nodes are reachable; start the nodes that are down"))))
                .ToDictionary(StringComparer.Ordinal))
        { CatalogueRevision = state.Revision, Placement = _placement, ExcludedByPlacement = [.. isExcluded[true]] });
    }

    /// <returns>Whether a table was dropped.</returns>
    private async Task<bool> DropAsync(ImmutableHashSet<long> dropped, CancellationToken cancellationToken)
    {
        bool hasDropped = false;
        foreach (long groupId in await SelectDroppableAsync(dropped, cancellationToken))
        {
            try
            {
                await host.DropAsync(groupId, cancellationToken);
                LogDropped(groupId);
                hasDropped = true;
            }
            catch (Exception e) when (e is not OperationCanceledException)
            {
                // The catalogue still marks the table as deleted, so the node tries again at its next startup.
                LogDropFailed(e, groupId);
            }
        }

        return hasDropped;
    }

    // Quarantines the Raft groups that are on disk but not in the catalogue. A failure stops the node, because a new table could reuse the
    // id of a leftover group and inherit its data.
    private async Task QuarantineUnknownAsync(CatalogueState state, CancellationToken cancellationToken)
    {
        HashSet<long> knownGroups =
            [CatalogueKeys.CatalogueGroupId, .. state.DeletedGroupIds, .. state.TablesIncludingRestores.Select(table => table.GroupId)];
        foreach (long groupId in host.GroupsOnDisk.Where(groupId => !knownGroups.Contains(groupId)))
        {
            try
            {
                if (IsEmptyReplacement(groupId))
                {
                    await host.DropAsync(groupId, cancellationToken);
                    LogDropped(groupId);
                    continue;
                }

                long epoch = catalogue.Epoch.Number;
                GroupSpec? closedSpec = epoch > 0 && !host.TryGet(groupId, out _) ? FindDiscardedSpec(groupId) : null;
                LogQuarantined(groupId, await host.QuarantineAsync(groupId, epoch, closedSpec, cancellationToken));
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                throw new IOException(
                    $"group {groupId} is on this node's disk, but not in the catalogue, and could not be moved to quarantine: "
                        + $"{e.Message} Nothing was deleted. Free some disk space or move the directory away, then start the node again.",
                    e);
            }
        }
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {GroupId}) opened at revision {Revision}")]
    private partial void LogStarted(string table, long groupId, long revision);

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {GroupId}) was deleted before this node had opened it")]
    private partial void LogGivenUp(string table, long groupId);

    [LoggerMessage(LogLevel.Error, "Table {Table} (group {GroupId}) cannot be opened and is not served. Other tables are not affected")]
    private partial void LogStartFailed(Exception e, string table, long groupId);

    [LoggerMessage(LogLevel.Error,
        "{Count} tables are not served here, such as {Tables}. The node serves at most {Most}, and may open {Files} files. "
            + TableCountLimit.RaiseLimitHint)]
    private partial void LogNotOpened(int count, int most, long files, string tables);

    [LoggerMessage(LogLevel.Warning, "The node has {Tables} tables, and its limit is {Most}. " + TableCountLimit.RaiseLimitHint)]
    private partial void LogNearLimit(int tables, int most);

    [LoggerMessage(LogLevel.Information, "Data of deleted group {GroupId} removed")]
    private partial void LogDropped(long groupId);

    [LoggerMessage(LogLevel.Error, "Data of deleted group {GroupId} could not be removed. The node tries again at the next start")]
    private partial void LogDropFailed(Exception e, long groupId);

    [LoggerMessage(LogLevel.Warning,
        "Group {GroupId} is on this node's disk, but not in the catalogue. Its data was moved to quarantine in {Directory}. "
            + "Delete that directory if you do not need the data")]
    private partial void LogQuarantined(long groupId, string directory);
}
