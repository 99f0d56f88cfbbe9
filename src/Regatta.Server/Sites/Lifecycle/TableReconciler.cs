using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Sites.Lifecycle;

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
    IGroupHost host, TableCatalogue catalogue, ServerOptions options, ServedTables served, ArrivalStore arrivals,
    SiteLeadership leadership, SitePlacements placements, TimeProvider time, ILogger<TableReconciler> logger)
{
    // Tables are opened in parallel, because opening one mostly waits for disk I/O.
    private const int StartedAtOnce = 8;

    // The maximum number of table names to list in one log message.
    private const int MostNames = 10;

    private readonly Dictionary<long, ServedTable> _running = [];
    private readonly ConcurrentDictionary<string, (long GroupId, ServerError Reason)> _faults = new(StringComparer.Ordinal);
    private ImmutableArray<CatalogueTable> _notOpened = [];
    private ImmutableHashSet<long> _dropped = [];
    private bool _isNearLimit;
    private CataloguePlace _seen;
    private volatile StrongBox<CataloguePlace> _done = new();
    private readonly RevisionSignal _reconciled = new();

    private readonly TableLimit _limit = new(options.RaftNodeId, options.OpenFiles);

    /// <summary>The catalogue revision that the last reconciliation pass processed.</summary>
    public long Reached => _reconciled.Reached;

    /// <summary>
    /// Whether the catalogue is unchanged since this node's tables were last reconciled with it. Comparing its revision with
    /// <see cref="Reached"/> is not enough, because installing a snapshot can lower that revision.
    /// </summary>
    public bool IsCurrent => _done.Value == catalogue.Place;

    /// <summary>The Raft group ids of deleted tables, as of the last reconciliation pass.</summary>
    public ImmutableHashSet<long> Dropped => Volatile.Read(ref _dropped);

    /// <summary>Raised each time this node has reconciled its Raft groups with the catalogue.</summary>
    public Signal Passed => _reconciled.Changed;

    /// <summary>Waits until a reconciliation pass has processed the given catalogue revision or a later one.</summary>
    /// <exception cref="TableClosedException">The node is stopping, so no such pass will happen.</exception>
    public Task WaitAsync(long revision, CancellationToken cancellationToken) => _reconciled.WaitAsync(revision, cancellationToken);

    /// <summary>Waits until this node has opened every table that its site had before the call.</summary>
    /// <exception cref="ServerException">The site has no majority, or the deadline has passed.</exception>
    public async Task CatchUpAsync(CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        try
        {
            await WaitAsync(catalogue.Group.Reader.Revision, deadline.Token);
        }
        catch (OperationCanceledException)
        {
            throw Failures.GivenUp(deadline);
        }
    }

    /// <summary>
    /// Waits until this node has opened a table that the leader site has created. Also returns if the table was deleted or cannot be
    /// served.
    /// </summary>
    /// <param name="number">
    /// The table's incarnation number, which grows when it is recreated. A later incarnation also ends the wait.
    /// </param>
    /// <exception cref="TableClosedException">The node is stopping.</exception>
    public async Task WaitForTableAsync(ByteString name, long number, CancellationToken cancellationToken)
    {
        // Wait in a loop, because a restore takes more than one catalogue revision: it creates the Raft group first, and names the table
        // later.
        for (long reached = Reached; IsComing(); reached = Reached)
            await WaitAsync(Math.Max(CatalogueKeys.RevisionOf(number), reached + 1), cancellationToken);

        bool IsComing() => !(served.Find(name)?.Incarnation.Number >= number)
            && !Dropped.Contains(CatalogueKeys.GroupOf(number))
            && served.Snapshot.Fault(name.Span) is null;
    }

    /// <summary>
    /// Runs a reconciliation pass after every catalogue change, until cancelled. Call <see cref="PassAsync"/> once before this.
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
                // tables, and PassAsync moves the data of any unlisted table to a quarantine directory.
                if (!await WaitForChangeAsync(cancellationToken)
                    && !(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
                    continue;
                await PassAsync(cancellationToken);
            }
        }
        finally
        {
            Close();
        }
    }

    /// <summary>Runs one pass that makes this node's Raft groups match the catalogue. Calls must not overlap.</summary>
    /// <remarks>
    /// Run a read barrier on the catalogue first. A stale catalogue might not list the newest groups, and the pass would stop them and move
    /// their data to the quarantine directory.
    /// </remarks>
    public async Task PassAsync(CancellationToken cancellationToken)
    {
        CatalogueState state = await OpenListedAsync(cancellationToken);
        // Collect the open tables: the running ones, and the old ones that are still served while their restored replacements are fetched.
        // If a recovery has undone the restore, the old table can be in both sets, so remove duplicates.
        Dictionary<long, ServedTable> before = _running.Values.Concat(Replacing.Select(static table => table.Replaced!))
            .DistinctBy(static table => table.Group.GroupId).ToDictionary(static table => table.Group.GroupId);
        ImmutableArray<long> gone = [.. _running.Keys.Except(state.Groups.Select(table => table.GroupId))];
        foreach (long groupId in gone)
            _running.Remove(groupId);
        await KeepReplacedAsync(state, before, cancellationToken);
        // Stop serving deleted tables before stopping their Raft groups.
        Publish(state, withheld: []);
        if (await DropAsync(state.Dropped, cancellationToken) && !_notOpened.IsEmpty)
        {
            await StartMissingAsync(state, isServedUncompared: false, cancellationToken);
            Publish(state, withheld: []);
        }

        Volatile.Write(ref _dropped, state.Dropped);
        _done = new StrongBox<CataloguePlace>(_seen);
        _reconciled.Set(state.Revision);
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
        if (!host.HasUsableState(CatalogueKeys.CatalogueGroup, withWholeLog: true))
            return false;
        CatalogueState state = Read();
        ILookup<bool, CatalogueTable> isUsable = state.Tables.ToLookup(table => host.HasUsableState(table.GroupId, withWholeLog: false));
        await StartMissingAsync(state with { Tables = [.. isUsable[true]], Restores = [] }, isServedUncompared: true, cancellationToken);
        await KeepReplacedAsync(state, before: [], cancellationToken);
        Publish(state, withheld: isUsable[false]);
        return true;
    }

    /// <summary>Fails all pending <c>WaitAsync</c> calls. Call this when reconciliation has stopped for good.</summary>
    public void Close() => _reconciled.Close();

    /// <returns>A catalogue state in which every listed table has either been opened or failed to open.</returns>
    private async Task<CatalogueState> OpenListedAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            SiteEpoch epoch = catalogue.Epoch;
            CatalogueState state = Read();
            _seen = new CataloguePlace(epoch, state.Revision);
            ForgetRenamed(state);
            ForgetRepaired();
            await QuarantineUnknownAsync(state, cancellationToken);
            if (await StartMissingAsync(state, isServedUncompared: false, cancellationToken))
                return state;
            // A table was deleted or replaced while being opened. Reread the catalogue, so that a replacement is not reported as missing.
            while (!(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
                cancellationToken.ThrowIfCancellationRequested();
        }
    }

    /// <summary>
    /// Forgets each open table whose Raft group the catalogue now lists under a different name. This can happen after the catalogue was
    /// replaced by a snapshot with a different history.
    /// </summary>
    private void ForgetRenamed(CatalogueState state)
    {
        foreach (CatalogueTable table in state.Groups)
        {
            if (_running.TryGetValue(table.GroupId, out ServedTable? running) && running.Name != table.Name)
                _running.Remove(table.GroupId);
        }
    }

    /// <summary>Opens the tables that the catalogue lists but that are not yet running on this node.</summary>
    /// <returns>False if a table was deleted or replaced while it was being opened.</returns>
    private async Task<bool> StartMissingAsync(CatalogueState state, bool isServedUncompared, CancellationToken cancellationToken)
    {
        ImmutableArray<CatalogueTable> missing = Openable([.. state.Groups.Where(
            table => !_running.ContainsKey(table.GroupId)
                && !(_faults.TryGetValue(table.Name, out var fault) && fault.GroupId == table.GroupId))]);
        if (missing.IsEmpty)
            return true;
        bool isCurrent = true;
        HashSet<long> onDisk = [.. host.OnDisk];
        arrivals.Expect(
            [.. missing.Where(table => !onDisk.Contains(table.GroupId) && !leadership.HasCreated(table.Number))
                .Select(static table => table.GroupId)],
            onDisk);
        ConcurrentBag<ServedTable> started = [];
        await using TableStarts starts = new(catalogue, state, missing, cancellationToken);
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = StartedAtOnce, CancellationToken = starts.Token };
        await Parallel.ForEachAsync(missing, parallel, async (table, token) =>
        {
            using CancellationTokenSource any = CancellationTokenSource.CreateLinkedTokenSource(token, starts.Deleted(table));
            try
            {
                started.Add(await StartAsync(table, isServedUncompared, any.Token));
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
            catch (OperationCanceledException) when (starts.Deleted(table).IsCancellationRequested && !token.IsCancellationRequested)
            {
                isCurrent = false;
                LogGivenUp(table.Name, table.GroupId);
            }
        });
        foreach (ServedTable table in started)
            _running.Add(table.Group.GroupId, table);
        return isCurrent;
    }

    /// <summary>
    /// Selects the tables that fit within the open-file limit, because a node that runs out of file descriptors cannot write. Older tables
    /// take priority, so a new table never displaces one that is in use.
    /// </summary>
    private ImmutableArray<CatalogueTable> Openable(ImmutableArray<CatalogueTable> missing)
    {
        int room = Math.Max(0, _limit.MostOpen - _running.Count);
        ImmutableArray<CatalogueTable> before = _notOpened;
        _notOpened = missing.Length <= room ? [] : [.. missing.OrderBy(static table => table.GroupId).Skip(room)];
        if (_notOpened.Except(before).Any())
            LogNotOpened(_notOpened.Length, _limit.MostOpen, _limit.Files, string.Join(
                ", ", _notOpened.Take(MostNames).Select(static table => table.Name)));
        bool isNear = _limit.IsNear(_running.Count + missing.Length);
        if (isNear && !_isNearLimit)
            LogNearLimit(_running.Count + missing.Length, _limit.Most);
        _isNearLimit = isNear;
        return _notOpened.IsEmpty ? missing : [.. missing.Except(_notOpened)];
    }

    private async Task<ServedTable> StartAsync(CatalogueTable table, bool isServedUncompared, CancellationToken cancellationToken)
    {
        Incarnation incarnation = new(catalogue.History, table.Number);
        // Use the final name even if the table is still hidden during a restore. The Raft group is not restarted when the restore ends, and
        // it uses this name to label any writes that it discards.
        GroupSpec spec = new(table.GroupId, table.FinalName, incarnation)
        {
            KeepsHistory = options.HasEtcdPort(table.FinalName),
            IsServedUncompared = isServedUncompared,
        };
        ITableGroup group = await host.StartAsync(spec, cancellationToken);
        LogStarted(table.Name, table.GroupId, group.Reader.Revision);
        return new ServedTable(table.Name, incarnation, new ListedGroup(group, catalogue), options.RaftNodeId)
        {
            First = table.First,
            GoShard = table.GoShard,
            Limits = options.LimitsOf(table.Name),
            Arrival = arrivals.Of(table.GroupId),
            FindDamage = () => host.Repairs.DamageOf(table.GroupId),
            Opened = time.GetTimestamp(),
        };
    }

    private void Publish(CatalogueState state, IEnumerable<CatalogueTable> withheld)
    {
        foreach ((string name, (long groupId, _)) in _faults)
        {
            if (!state.Groups.Any(table => table.Name == name && table.GroupId == groupId))
                _faults.TryRemove(name, out _);
        }
        IEnumerable<KeyValuePair<string, ServerError>> faults = _faults.Select(
            static fault => KeyValuePair.Create(fault.Key, fault.Value.Reason));
        foreach (CatalogueTable table in state.Tables)
            _running.GetValueOrDefault(table.GroupId)?.IsReadOnly = state.IsReadOnly(table);
        // Leave out tables that are still being restored. Their Raft groups are running, but clients must not use them yet.
        HashSet<long> named = [.. state.Tables.Select(static table => table.GroupId)];
        ILookup<bool, ServedTable> isExcluded = _running.Values.Where(table => named.Contains(table.Group.GroupId)).ToLookup(IsExcluded);
        Exclude([.. isExcluded[true]]);
        served.Publish(new TableSnapshot(
            isExcluded[false], faults
                .Concat(_notOpened.Select(table => KeyValuePair.Create(table.Name, _limit.NotOpened(table.Name))))
                .Concat(withheld.Select(static table => KeyValuePair.Create(table.Name, ServerError.Unavailable(
                    $"this node has no usable copy of table '{table.Name}', and cannot get one "
                        + "until a majority of the site's nodes are reachable; start the nodes that are down"))))
                .ToDictionary(StringComparer.Ordinal))
        { Revision = state.Revision, Placement = _placement, Excluded = [.. isExcluded[true]] });
    }

    /// <returns>Whether a table was dropped.</returns>
    private async Task<bool> DropAsync(ImmutableHashSet<long> dropped, CancellationToken cancellationToken)
    {
        foreach (ServedTable arrived in Replacing.Where(static table => table.HasArrived))
            arrived.Replaced = null;
        bool hasDropped = false;
        long[] kept = [.. Replacing.Select(static table => table.Replaced!.Group.GroupId)];
        foreach (long groupId in host.OnDisk.Where(dropped.Contains).Except(kept).ToArray())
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
        HashSet<long> known = [CatalogueKeys.CatalogueGroup, .. state.Dropped, .. state.Groups.Select(table => table.GroupId)];
        foreach (long groupId in host.OnDisk.Where(groupId => !known.Contains(groupId)))
        {
            try
            {
                LogQuarantined(groupId, await host.QuarantineAsync(groupId, catalogue.Epoch.Number, cancellationToken));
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
        "{Count} tables are not served here. The node serves {Most}; more would exceed its limit of {Files} open files, or its memory. "
            + "Raise the limit (ulimit -n, or LimitNOFILE of its service) or add memory, and restart the node, or delete tables. "
            + "Not served are {Tables} and so on.")]
    private partial void LogNotOpened(int count, int most, long files, string tables);

    [LoggerMessage(LogLevel.Warning,
        "The node has {Tables} tables, and its limit of open files or its memory allows {Most}. Raise the limit (ulimit -n, "
            + "or LimitNOFILE of its service) or add memory, and restart the node.")]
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
