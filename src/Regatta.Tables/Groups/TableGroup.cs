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

internal sealed partial class TableGroup : ITableGroup
{
    private readonly GroupSpec _spec;
    private readonly GroupContext _context;
    private readonly IGroupStorage _groupStorage;
    private readonly EntryLog _log;
    private readonly AppliedProgress _progress;
    private readonly RevisionViewRequests _viewRequests;
    private readonly Applier _applier;
    private readonly ProposalBatcher _batcher;
    private readonly ReadBarrier _readIndexBarrier;
    private readonly ReadBarrier _leadershipCheckBarrier;
    private readonly ReadBarrier _quorumBarrier;
    private readonly IConsensus _consensus;
    private readonly LeaderForwarder _forwarder;
    private readonly LeaderTransfer _transfer;
    private readonly HistoryCheck _historyCheck;
    private readonly CancellationTokenSource _stopping = new();
    private readonly CancellationToken _stopToken;
    private readonly SemaphoreSlim _maintenanceLock = new(1);
    private readonly GroupFlusher _flusher;
    private readonly ILogger _logger;
    private volatile string? _fault;
    private bool _disposed;

    private TableGroup(GroupSpec spec, GroupContext context, IGroupStorage storage, EntryLog log, bool isVerified)
    {
        AppliedState applied = storage.Store.Applied;
        _spec = spec;
        _context = context;
        _groupStorage = storage;
        _log = log;
        _stopToken = _stopping.Token;
        _logger = context.Loggers.CreateLogger<TableGroup>();
        _progress = new AppliedProgress(applied.Index, applied.Revision);
        _viewRequests = new RevisionViewRequests(storage.Store);
        _applier = new Applier(
            log, storage, _progress, _viewRequests, context.FailStop, spec.Name, context.GetSiteId(), context.Options.MaxApplyBatchBytes,
            index => context.RequestSnapshot(new SnapshotCatchUpRequest(spec.GroupId, 0, index)))
        {
            WaitForMemtableRoom = () => context.WaitForMemtableRoom(UnflushedBytes),
            BeforeApply = StoreCommitIndex,
        };
        _flusher = new GroupFlusher(log, storage, context.Options, context.Time);
        _log.OnCommit = () =>
        {
            _applier.Schedule();
            context.OnCommitOrMemberChange(spec.GroupId);
        };
        _historyCheck = new HistoryCheck(
            spec,
            context,
            storage.Store,
            log,
            () => LeaderNodeId,
            IsLeader,
            term => _consensus!.GetAckedIndex(term),
            (leader, minIndex) =>
                context.RequestSnapshot(new SnapshotCatchUpRequest(spec.GroupId, leader, minIndex) { HasDiverged = true }),
            () => context.OnHistoryVerified(spec.GroupId),
            isVerified);
        _consensus = context.Consensus.Create(new GroupReplica(spec.GroupId, log, _progress)
        {
            GetFlushedIndex = () => _flusher.FlushedIndex,
            DivergenceCheck = _historyCheck,
            ShouldDeferElection = new LowDiskElectionDelay(context.Disks, context.Options, context.Time).ShouldDefer,
            // A node that is up to date goes on if the majority needs it: the leader then proposes only what a full disk accepts.
            RefusesWritesOnFullDisk = isBehind => IsOutOfSpace && (isBehind || context.Disks.CanPeersCommit),
            RequestSnapshot = (leader, index) => context.RequestSnapshot(new SnapshotCatchUpRequest(spec.GroupId, leader, index)),
        });
        _batcher = new ProposalBatcher(
            context.Options, context.Time, context.Admission, () => Reader.Revision, _consensus.ReplicateAsync, GetProposalRefusal,
            _consensus.BroadcastCommit, _consensus.Schedule);
        _leadershipCheckBarrier = new ReadBarrier(() => ConfirmLeadershipAsync(waitsForApply: true));
        _quorumBarrier = new ReadBarrier(() => ConfirmLeadershipAsync(waitsForApply: false));
        _readIndexBarrier = new ReadBarrier(WaitForReadIndexAsync);
        LeaderChangeCancellation leadership = new();
        _consensus.LeaderChanged += leadership.SetLeader;
        _consensus.LeaderChanged += _ => context.OnLeaderChanged(spec.GroupId);
        _forwarder = new LeaderForwarder(spec.GroupId, context, () => LeaderNodeId, leadership, _progress, _stopToken);
        _transfer = new LeaderTransfer(context, _consensus, spec.GroupId, _batcher, _applier);
        HistoryVerifier verifier = new(
            storage.Store, term => LeaderNodeId == context.NodeId && log.Term == term, _leadershipCheckBarrier,
            () => _applier.LastSnapshotInstallIndex);
        RpcHandler =
            new GroupRpcHandler(_consensus, log, _progress, _transfer, verifier, ProposeAsLeaderAsync, _leadershipCheckBarrier.WaitAsync);
    }

    public long GroupId => _spec.GroupId;

    public GroupSpec Spec => _spec;

    public ITableReader Reader => _groupStorage.Store;

    public long Term => _log.Term;

    public long LeaderNodeId => _consensus.LeaderNodeId;

    public string? Fault => _fault ?? _context.FailStop.Cause;

    public string? UnavailableReason => _historyCheck.UnavailableReason;

    /// <summary>Whether the group's Raft instance has failed, so that the group must be restarted.</summary>
    public bool HasConsensusFailed => _fault is not null && _context.FailStop.Cause is null;

    public GroupStatus Status
    {
        get
        {
            LogBounds bounds = _log.Bounds;
            (long bytes, long oldestRevision, string? fault) = ReadStoreStatus();
            return new GroupStatus(
                GroupId, LeaderNodeId, Term, bounds.FirstIndex, bounds.LastIndex, bounds.CommitIndex, _groupStorage.Store.Applied,
                _flusher.FlushedIndex, bounds.Bytes, bytes, oldestRevision, fault);
        }
    }

    /// <summary>Approximate bytes in the table's write buffers.</summary>
    public long UnflushedBytes => _flusher.UnflushedBytes;

    public TimeSpan UnflushedAge => _flusher.UnflushedAge;

    /// <inheritdoc cref="Applier.CurrentBatchDuration"/>
    public TimeSpan CurrentApplyDuration => _applier.CurrentBatchDuration;

    internal GroupRpcHandler RpcHandler { get; }

    internal EntryLog Log => _log;

    /// <summary>
    /// Opens the group's log, checks that it matches the table's storage, and starts the group. Takes ownership of the storage, even if the
    /// start fails.
    /// </summary>
    /// <param name="isVerified">Whether this node's copy is already known to match a Raft leader's history.</param>
    /// <param name="initialMembers">
    /// The initial members of a new group. Null to use the members recorded in the log, or else the site's original nodes.
    /// </param>
    /// <exception cref="InvalidDataException">The log is damaged, or does not match the table's applied state.</exception>
    public static async Task<TableGroup> StartAsync(
        GroupSpec spec, GroupContext context, IGroupStorage storage, bool isVerified, GroupMembers? initialMembers = null)
    {
        TableGroup? group = null;
        try
        {
            EntryLog log = new(context.Log, spec.GroupId);
            log.Open(storage.Store.Applied);
            if (initialMembers is not null)
                await log.BootstrapAsync(initialMembers).ConfigureAwait(false);
            group = new TableGroup(spec, context, storage, log, isVerified);
            await group.StartAsync().ConfigureAwait(false);
            return group;
        }
        catch
        {
            if (group is not null)
                await group.DisposeAsync().ConfigureAwait(false);
            else
                storage.Dispose();
            throw;
        }
    }

    public ValueTask<ProposalOutcome> ProposeAsync(TableCommand command, CancellationToken cancellationToken)
    {
        if (_context.Members.IsSingleNode)
            return _batcher.ProposeAsync(command, cancellationToken);
        return ProposeOrForwardAsync(command, cancellationToken);
    }

    public ValueTask<BarrierOutcome> ReadBarrierAsync(CancellationToken cancellationToken) =>
        (_context.Members.IsSingleNode ? _leadershipCheckBarrier : _readIndexBarrier).WaitAsync(cancellationToken);

    public ValueTask<BarrierOutcome> CheckLeadershipAsync(CancellationToken cancellationToken) =>
        _quorumBarrier.WaitAsync(cancellationToken);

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
            if (!IsLeader() || await _transfer.TransferLeadershipAsync(node, cancellationToken).ConfigureAwait(false) is null)
                return;
        }
    }

    /// <summary>Fails all waiting calls when the node is stopping after a fatal error. No more writes are acknowledged.</summary>
    public void Abort(string cause)
    {
        _batcher.Close(GroupFailure.Stopped, $"The node is stopping after a failure; nothing was written. {cause}");
        _log.AbandonProposals("the node is stopping after a failure");
        FailWaiters($"The node is stopping after a failure. {cause}");
    }

    internal IConsensus Consensus => _consensus;

    /// <inheritdoc cref="HistoryCheck.StartCheckIfDue"/>
    public bool CheckDivergenceIfDue(long now) => _historyCheck.StartCheckIfDue(now);

    /// <summary>While this is true, periodic maintenance retries the entry that installs the snapshot.</summary>
    public bool IsApplyWaitingForSnapshot => _applier.IsAwaitingSnapshot;

    /// <inheritdoc cref="HistoryCheck.HasDivergedFrom"/>
    public bool HasDivergedFrom(long leader) => _historyCheck.HasDivergedFrom(leader);

    /// <summary>Records that this node's copy differs from the given leader's.</summary>
    public void OnDivergence(long leader) => _historyCheck.OnDivergence(leader, Term);

    /// <summary>Call it after fetching a snapshot, because the next entry may be waiting to install it.</summary>
    public void ResumeApplying() => _applier.Schedule();

    /// <inheritdoc cref="Applier.IsSuspended"/>
    public void SuspendApplying(bool isSuspended) => _applier.IsSuspended = isSuspended;

    /// <remarks>A single node flushes a new epoch at once, because its repairs need files that prove that another site leads.</remarks>
    public Task MaintainAsync() => MaintainAsync(flush: _context.Members.IsSingleNode ? _flusher.HasUnflushedEpoch : _spec.FlushesEagerly);

    public async Task FlushIfSingleNodeAsync(CancellationToken cancellationToken)
    {
        if (!_context.Members.IsSingleNode || _groupStorage.Store.Applied.Index <= _flusher.FlushedIndex)
            return;
        using SemaphoreScope held = await _context.ReplicationFlushLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        await Task.Run(FlushAsync, cancellationToken).ConfigureAwait(false);
    }

    public Task FlushAsync() => MaintainAsync(flush: true);

    /// <inheritdoc cref="GroupFlusher.RecordPeerSnapshotFetch"/>
    public void RecordSnapshotRequest() => _flusher.RecordPeerSnapshotFetch();

    /// <summary>
    /// Flushes the table to disk, then deletes all applied entries from the Raft log. A node that lacks them will need a snapshot.
    /// </summary>
    /// <returns>False if the log was not compacted because the group has stopped.</returns>
    public async Task<bool> TryCompactLogAsync()
    {
        long applied = _groupStorage.Store.Applied.Index;
        await MaintainAsync(flush: true, retainsLog: false).ConfigureAwait(false);
        return _log.Snapshot.Index >= applied;
    }

    private async Task MaintainAsync(bool flush, bool retainsLog = true)
    {
        using SemaphoreScope held = await _maintenanceLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        try
        {
            if (_disposed || _context.FailStop.Cause is not null)
                return;
            if (_groupStorage.BackgroundError is { } error)
            {
                _context.FailStop.Trigger($"The database of table '{_spec.Name}' (group {GroupId}) failed in the background: {error}");
                return;
            }

            CheckConsensusHealth();
            if (_applier.IsAwaitingSnapshot)
                ResumeApplying();
            // A single-node site retains no flushed entries, because it has no followers that could need them.
            retainsLog &= !_context.Members.IsSingleNode;
            // Retained entries take space twice when the log's files are compacted. Only a leader sends them to others.
            int divisor = 1;
            if (_context.Disk.Level != DiskLevel.Normal)
                divisor = IsLeader() ? 4 : 16;
            long catchUpBytes = _context.Disk.Level == DiskLevel.Normal ? _flusher.CatchUpRetentionBytes : 0;
            if (_groupStorage.HasSpaceToFlush)
                await _flusher.RunAsync(
                    flush, (flushed, retain) => _consensus.CompactAsync(flushed, retainsLog ? Math.Max(catchUpBytes, retain / divisor) : 0))
                    .ConfigureAwait(false);
            if (_groupStorage.CompactAndCheckPending())
                _context.OnCommitOrMemberChange(GroupId);
        }
        catch (Exception e)
        {
            _context.FailStop.Trigger($"Flushing table '{_spec.Name}' (group {GroupId}) or compacting its log failed: {e.Message}");
        }
    }

    private (long Bytes, long Oldest, string? Fault) ReadStoreStatus()
    {
        try
        {
            return (_groupStorage.EstimatedBytes, _groupStorage.OldestRevision, Fault ?? UnavailableReason);
        }
        catch (TableClosedException)
        {
            // The group is being stopped or dropped.
            return (0, 0, "The table's group has stopped.");
        }
    }

    private async Task StartAsync()
    {
        long lastIndex = _log.LastIndex;
        // Nobody may read the table until it is back at the stored commit index.
        await _applier.ReplayAsync().ConfigureAwait(false);
        // In a single-node group, this node becomes leader at once and commits its whole log. Wait until the log is applied, so that reads
        // see all writes acknowledged before the restart. In a larger group, only a leader knows whether the rest is committed.
        if (await _consensus.StartAsync(_stopToken).ConfigureAwait(false))
            await WaitForAppliedAsync(lastIndex).ConfigureAwait(false);
        long applied = Math.Min(_progress.Index, lastIndex);
        LogStarted(_spec.Name, GroupId, Term, applied, lastIndex);
    }

    /// <summary>A single node needs no stored commit index, because it commits its whole log at each start.</summary>
    private void StoreCommitIndex(long index, long term)
    {
        if (!_context.Members.IsSingleNode)
            _log.StoreCommitIndex(index, term);
    }

    private async Task WaitForAppliedAsync(long index)
    {
        try
        {
            await _progress.WaitForIndexAsync(index, _context.FailStop.FailureToken).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (_context.FailStop.Cause is { } cause)
        {
            throw new IOException(cause);
        }
    }

    /// <summary>After a failure, this also fails the pending writes, which would otherwise wait forever.</summary>
    private void CheckConsensusHealth()
    {
        if (_fault is not null || _consensus.FindFault() is not { } error)
            return;
        string fault = $"The Raft group of table '{_spec.Name}' {error}";
        _fault = fault;
        LogFault(_spec.Name, GroupId, fault);
        _log.AbandonProposals("the table's group is broken");
    }

    [LoggerMessage(Level = LogLevel.Information,
        Message = "Table {Table} (group {Group}) started in term {Term}; applied {Applied} of {Last} log entries")]
    private partial void LogStarted(string table, long group, long term, long applied, long last);

    [LoggerMessage(Level = LogLevel.Error, Message = "Table {Table} (group {Group}) failed: {Fault}")]
    private partial void LogFault(string table, long group, string fault);
}
