using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Tables.Apply;
using Regatta.Tables.Disks;
using Regatta.Tables.Histories;
using Regatta.Tables.Proposals;
using Regatta.Tables.State;

namespace Regatta.Tables.Groups;

/// <summary>
/// A running instance of one table's Raft group on this node. Connects the write batcher, consensus, log, applier and storage, and starts
/// and stops them together.
/// </summary>
internal sealed partial class TableGroup : ITableGroup
{
    private readonly GroupSpec _spec;
    private readonly GroupContext _context;
    private readonly IGroupState _state;
    private readonly EntryLog _entries;
    private readonly AppliedProgress _progress;
    private readonly ViewRequests _views;
    private readonly Applier _applier;
    private readonly Batcher _batcher;
    private readonly ReadBarrier _siteBarrier;
    private readonly ReadBarrier _leaderBarrier;
    private readonly IConsensus _consensus;
    private readonly LeaderCalls _leader;
    private readonly LeaderTransfer _transfer;
    private readonly HistoryCheck _history;
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationToken _stopToken;
    private readonly SemaphoreSlim _maintenance = new(1);
    private readonly GroupFlusher _flusher;
    private readonly ILogger _logger;
    private volatile string? _fault;
    private bool _disposed;

    private TableGroup(GroupSpec spec, GroupContext context, IGroupState state, EntryLog entries, bool isCompared)
    {
        AppliedState applied = state.Store.Applied;
        _spec = spec;
        _context = context;
        _state = state;
        _entries = entries;
        _stopToken = _stopping.Token;
        _logger = context.Loggers.CreateLogger<TableGroup>();
        _progress = new AppliedProgress(applied.Index, applied.Revision);
        _views = new ViewRequests(state.Store);
        _applier = new Applier(
            entries, state, _progress, _views, context.FailStop, spec.Name, context.Site(), context.Options.ApplyBytes,
            index => context.NeedSnapshot(new SnapshotNeed(spec.GroupId, 0, index)))
        {
            Throttle = context.Throttle,
        };
        _flusher = new GroupFlusher(entries, state, context.Options, context.Time);
        _entries.OnCommit = () =>
        {
            _applier.Schedule();
            context.Changed(spec.GroupId);
        };
        _history = new HistoryCheck(
            spec,
            context,
            state.Store,
            entries,
            () => LeaderNodeId,
            Leads,
            term => _consensus!.AcknowledgedIn(term),
            (leader, least) => context.NeedSnapshot(new SnapshotNeed(spec.GroupId, leader, least) { IsOtherHistory = true }),
            () => context.HistoryAgrees(spec.GroupId),
            isCompared);
        _consensus = context.Consensus.Create(new GroupReplica(spec.GroupId, entries, _progress)
        {
            Flushed = () => _flusher.Flushed,
            Leaders = _history,
            DefersElection = new CandidacyDelay(context.Disks, context.Options, context.Time).Applies,
            // A node that is up to date goes on if the majority needs it: the leader then proposes only what a full disk accepts.
            RefusesData = isBehind => IsOutOfSpace && (isBehind || context.Disks.OthersCanCommit),
            NeedSnapshot = (leader, index) => context.NeedSnapshot(new SnapshotNeed(spec.GroupId, leader, index)),
        });
        _batcher = new Batcher(
            context.Options, context.Time, () => Reader.Revision, _consensus.ReplicateAsync, Refusal, _consensus.TellCommit,
            _consensus.Schedule);
        _leaderBarrier = new ReadBarrier(ConfirmAsync);
        _siteBarrier = new ReadBarrier(CatchUpAsync);
        LeadershipToken leadership = new();
        _consensus.LeaderChanged += leadership.Begin;
        _consensus.LeaderChanged += _ => context.LeaderChanged(spec.GroupId);
        _leader = new LeaderCalls(spec.GroupId, context, () => LeaderNodeId, leadership, _progress, _stopToken);
        _transfer = new LeaderTransfer(context, _consensus, spec.GroupId, _batcher, _applier);
        HistoryVerifier judge = new(
            state.Store, term => LeaderNodeId == context.NodeId && entries.Term == term, _leaderBarrier, () => _applier.Installed);
        Endpoint = new GroupEndpoint(_consensus, entries, _progress, _transfer, judge, ProposeAsLeaderAsync, _leaderBarrier.WaitAsync);
    }

    public long GroupId => _spec.GroupId;

    public GroupSpec Spec => _spec;

    public ITableReader Reader => _state.Store;

    public long Term => _entries.Term;

    public long LeaderNodeId => _consensus.LeaderNodeId;

    public string? Fault => _fault ?? _context.FailStop.Cause;

    public string? Withheld => _history.Withheld;

    /// <summary>Whether the group's Raft instance has failed, so that the group must be restarted.</summary>
    public bool IsBroken => _fault is not null && _context.FailStop.Cause is null;

    public GroupStatus Status
    {
        get
        {
            LogBounds log = _entries.Bounds;
            (long bytes, long oldest, string? fault) = Inspect();
            return new GroupStatus(
                GroupId, LeaderNodeId, Term, log.First, log.Last, log.Commit, _state.Store.Applied, _flusher.Flushed, log.Bytes, bytes,
                oldest, fault);
        }
    }

    /// <summary>Approximate bytes in the table's write buffers.</summary>
    public long UnflushedBytes => _flusher.UnflushedBytes;

    /// <summary>Age of the oldest unflushed write.</summary>
    public TimeSpan UnflushedFor => _flusher.UnflushedFor;

    /// <inheritdoc cref="Applier.BusyTime"/>
    public TimeSpan ApplyBusyTime => _applier.BusyTime;

    /// <summary>Handles the RPCs that other nodes send to this group.</summary>
    internal GroupEndpoint Endpoint { get; }

    /// <summary>The group's log.</summary>
    internal EntryLog Entries => _entries;

    /// <summary>
    /// Opens the group's log, checks that it matches the table's storage, and starts the group. Takes ownership of the storage, even if the
    /// start fails.
    /// </summary>
    /// <param name="isCompared">
    /// Whether this node's copy is already known to match a Raft leader's history. See <see cref="HistoryCheck"/>.
    /// </param>
    /// <param name="first">
    /// The initial members of a new group. Null to use the members recorded in the log, or else the site's original nodes.
    /// </param>
    /// <exception cref="InvalidDataException">The log is damaged, or does not match the table's applied state.</exception>
    public static async Task<TableGroup> StartAsync(
        GroupSpec spec, GroupContext context, IGroupState state, bool isCompared, GroupMembers? first = null)
    {
        TableGroup? group = null;
        try
        {
            EntryLog entries = new(context.Log, spec.GroupId);
            entries.Open(state.Store.Applied);
            if (first is not null)
                await entries.BeginAsync(first).ConfigureAwait(false);
            group = new TableGroup(spec, context, state, entries, isCompared);
            await group.StartAsync().ConfigureAwait(false);
            return group;
        }
        catch
        {
            if (group is not null)
                await group.DisposeAsync().ConfigureAwait(false);
            else
                state.Dispose();
            throw;
        }
    }

    public ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken) =>
        _context.Members.IsAlone ? _batcher.ProposeAsync(command, cancellationToken) : ProposeAnywhereAsync(command, cancellationToken);

    public ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken) =>
        (_context.Members.IsAlone ? _leaderBarrier : _siteBarrier).WaitAsync(cancellationToken);

    public ValueTask<string?> MoveLeaderAsync(long nodeId, CancellationToken cancellationToken) =>
        _transfer.MoveAsync(nodeId, cancellationToken);

    public ValueTask WaitForRevisionAsync(long revision, CancellationToken cancellationToken) =>
        _progress.WaitForRevisionAsync(revision, cancellationToken);

    /// <summary>
    /// Transfers the leadership to the first of the given nodes that can take it, which avoids waiting for an election timeout.
    /// </summary>
    public async Task TransferLeadershipAsync(long[] nodes, CancellationToken cancellationToken)
    {
        foreach (long node in nodes)
        {
            if (!Leads() || await _transfer.TransferLeadershipAsync(node, cancellationToken).ConfigureAwait(false) is null)
                return;
        }
    }

    /// <summary>Fails all waiting calls when the node is stopping after a fatal error. No more writes are acknowledged.</summary>
    public void Abort(string cause)
    {
        _batcher.Close(GroupFailure.Stopped, $"The node is stopping after a failure; nothing was written. {cause}");
        _entries.Abandon("the node is stopping after a failure");
        FailWaiters($"The node is stopping after a failure. {cause}");
    }

    /// <summary>The Raft instance that replicates the group's log.</summary>
    internal IConsensus Consensus => _consensus;

    /// <inheritdoc cref="HistoryCheck.Tick"/>
    public bool CheckHistory(long now) => _history.Tick(now);

    /// <summary>
    /// Whether the next entry to apply installs a snapshot that this node does not have yet. Periodic maintenance retries the entry.
    /// </summary>
    public bool AwaitsSnapshot => _applier.IsStalled;

    /// <inheritdoc cref="HistoryCheck.DiffersFrom"/>
    public bool DiffersFrom(long leader) => _history.DiffersFrom(leader);

    /// <summary>
    /// Resumes applying the log. Call it after fetching a snapshot, because the next entry may be waiting to install that snapshot.
    /// </summary>
    public void Resume() => _applier.Schedule();

    /// <inheritdoc cref="Applier.IsSuspended"/>
    public void SuspendApplying(bool isSuspended) => _applier.IsSuspended = isSuspended;

    /// <summary>Runs periodic maintenance: flushes the table and compacts its log if needed, and checks the group's health.</summary>
    /// <remarks>A single node flushes a new epoch at once, because its repairs need files that prove that another site leads.</remarks>
    public Task MaintainAsync() => MaintainAsync(flush: _context.Members.IsAlone ? _flusher.HasUnflushedEpoch : _spec.FlushesAtOnce);

    public async Task FlushIfAloneAsync(CancellationToken cancellationToken)
    {
        if (!_context.Members.IsAlone || _state.Store.Applied.Index <= _flusher.Flushed)
            return;
        await _context.Flushing.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            await Task.Run(FlushAsync, cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            _context.Flushing.Release();
        }
    }

    /// <summary>Flushes the table now to free memory, then compacts its log.</summary>
    public Task FlushAsync() => MaintainAsync(flush: true);

    /// <inheritdoc cref="GroupFlusher.RecordSnapshotRequest"/>
    public void RecordSnapshotRequest() => _flusher.RecordSnapshotRequest();

    /// <summary>
    /// Flushes the table to disk, then deletes all applied entries from the Raft log. A node that lacks them will need a snapshot.
    /// </summary>
    /// <returns>False if the log was not compacted because the group has stopped.</returns>
    public async Task<bool> TryCompactLogAsync()
    {
        long applied = _state.Store.Applied.Index;
        await MaintainAsync(flush: true, retainsLog: false).ConfigureAwait(false);
        return _entries.Snapshot.Index >= applied;
    }

    private async Task MaintainAsync(bool flush, bool retainsLog = true)
    {
        await _maintenance.WaitAsync().ConfigureAwait(false);
        try
        {
            if (_disposed || _context.FailStop.Cause is not null)
                return;
            if (_state.BackgroundError is { } error)
            {
                _context.FailStop.Trigger($"The database of table '{_spec.Name}' (group {GroupId}) failed in the background: {error}");
                return;
            }

            Supervise();
            if (_applier.IsStalled)
                Resume();
            // A single-node site retains no flushed entries, because it has no followers that could need them.
            retainsLog &= !_context.Members.IsAlone;
            // Retained entries take space twice when the log's files are compacted. Only a leader sends them to others.
            int divisor = _context.Disk.Level == DiskLevel.Normal ? 1 : Leads() ? 4 : 16;
            long forPeer = _context.Disk.Level == DiskLevel.Normal ? _flusher.RetainedForSnapshot : 0;
            if (_state.HasRoomToFlush)
                await _flusher.RunAsync(
                    flush, (flushed, retain) => _consensus.CompactAsync(flushed, retainsLog ? Math.Max(forPeer, retain / divisor) : 0))
                    .ConfigureAwait(false);
            if (_state.CompactChangelog())
                _context.Changed(GroupId);
        }
        catch (Exception e)
        {
            _context.FailStop.Trigger($"Flushing table '{_spec.Name}' (group {GroupId}) or compacting its log failed: {e.Message}");
        }
        finally
        {
            _maintenance.Release();
        }
    }

    private (long Bytes, long Oldest, string? Fault) Inspect()
    {
        try
        {
            return (_state.Bytes, _state.OldestRevision, Fault ?? Withheld);
        }
        catch (TableClosedException)
        {
            // The group is being stopped or dropped.
            return (0, 0, "The table's group has stopped.");
        }
    }

    private async Task StartAsync()
    {
        long last = _entries.Last;
        // In a single-node group, this node becomes leader at once and commits its whole log. Wait until the log is applied, so that reads
        // see all writes acknowledged before the restart. A larger group skips the wait, because its commit index is unknown until it has a
        // leader.
        if (await _consensus.StartAsync(_stopToken).ConfigureAwait(false))
            await AppliedAsync(last).ConfigureAwait(false);
        LogStarted(_spec.Name, GroupId, Term, _progress.Index, last);
    }

    private async Task AppliedAsync(long index)
    {
        try
        {
            await _progress.WaitForIndexAsync(index, _context.FailStop.Token).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (_context.FailStop.Cause is { } cause)
        {
            throw new IOException(cause);
        }
    }

    /// <summary>
    /// Checks whether the Raft instance has failed. If so, records the fault and fails pending writes, which would otherwise wait forever.
    /// </summary>
    private void Supervise()
    {
        if (_fault is not null || _consensus.FindFault() is not { } found)
            return;
        string fault = $"The Raft group of table '{_spec.Name}' {found}";
        _fault = fault;
        LogFault(_spec.Name, GroupId, fault);
        _entries.Abandon("the table's group is broken");
    }

    [LoggerMessage(Level = LogLevel.Information,
        Message = "Table {Table} (group {Group}) started in term {Term}; applied {Applied} of {Last} log entries")]
    private partial void LogStarted(string table, long group, long term, long applied, long last);

    [LoggerMessage(Level = LogLevel.Error, Message = "Table {Table} (group {Group}) failed: {Fault}")]
    private partial void LogFault(string table, long group, string fault);
}
