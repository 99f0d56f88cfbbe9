using DotNext.Buffers;
using DotNext.IO;
using DotNext.IO.Log;
using DotNext.Net.Cluster;
using DotNext.Net.Cluster.Consensus.Raft;
using DotNext.Net.Cluster.Consensus.Raft.StateMachine;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <summary>Adapts a Raft group's <c>EntryLog</c> to the DotNext library's log interface.</summary>
/// <remarks>
/// This class derives from DotNext's <c>WriteAheadLog</c> only because <see cref="IPersistentState"/> has an internal setter, which we
/// cannot implement ourselves. We reimplement the other members, because the base class acknowledges entries before they are on disk. The
/// base class's own log stays empty, and is closed before the group starts.
/// </remarks>
/// <param name="shellDirectory">A scratch directory for the base class's empty log. It may be deleted between runs.</param>
/// <param name="flushed">Returns the index of the last entry that was flushed to the table's files, as read from disk.</param>
internal sealed class GroupLog(string shellDirectory, EntryLog entries, AppliedProgress progress, Func<long> flushed)
    : WriteAheadLog(new Options { Location = shellDirectory }, NoStateMachine.Instance), IPersistentState
{
    private long _leaderTerm;

    public EntryLog Entries => entries;

    /// <summary>
    /// Closes and deletes the unused log of the DotNext base class, which would cost four files and two background tasks per table.
    /// </summary>
    public async ValueTask CloseShellAsync()
    {
        await DisposeAsync().ConfigureAwait(false);
        try
        {
            Directory.Delete(shellDirectory, recursive: true);
        }
        catch (IOException)
        {
            // The leftover directory is harmless: it holds no data, and the scratch directory is cleared at the next start.
        }
    }

    /// <summary>
    /// The term in which this node was last elected leader. Proposed entries must use this term instead of the log's current term, because
    /// DotNext stores a new leader's term before it steps down. An entry proposed in between would look as if the new leader had written
    /// it.
    /// </summary>
    public long LeaderTerm => Volatile.Read(ref _leaderTerm);

    bool IAuditTrail.IsLogEntryLengthAlwaysPresented => true;

    long IAuditTrail.LastCommittedEntryIndex => entries.Commit;

    long IAuditTrail.LastEntryIndex => entries.Last;

    long IPersistentState.Term => entries.Term;

    /// <summary>Does nothing, because the log was loaded and checked before it was passed to DotNext.</summary>
    Task IAuditTrail.InitializeAsync(CancellationToken token) => Task.CompletedTask;

    bool IPersistentState.IsVotedFor(in ClusterMemberId id) => entries.MayVoteFor(GroupMember.NodeOf(id));

    async ValueTask<long> IPersistentState.IncrementTermAsync(ClusterMemberId member, CancellationToken token)
    {
        long vote = GroupMember.NodeOf(member);
        return (await entries.SetTermAsync(hard => hard with { Term = hard.Term + 1, Vote = vote }).ConfigureAwait(false)).Term;
    }

    async ValueTask IPersistentState.UpdateTermAsync(long term, bool resetLastVote, CancellationToken token) =>
        await entries.SetTermAsync(hard => hard with { Term = term, Vote = resetLastVote ? 0 : hard.Vote }).ConfigureAwait(false);

    async ValueTask IPersistentState.UpdateVotedForAsync(ClusterMemberId member, CancellationToken token)
    {
        long vote = GroupMember.NodeOf(member);
        await entries.SetTermAsync(hard => hard with { Vote = vote }).ConfigureAwait(false);
    }

    /// <summary>
    /// Appends an entry as the leader. It is safe to replicate the entry before it is synced, because <see cref="IAuditTrail.CommitAsync"/>
    /// waits for the sync.
    /// </summary>
    async ValueTask<long> IAuditTrail<IRaftLogEntry>.AppendAsync<TEntry>(TEntry entry, CancellationToken token)
    {
        byte[] record = await ToRecordAsync(entry, token).ConfigureAwait(false);
        await entries.ReserveAsync(record.Length, token).ConfigureAwait(false);
        ProposedEntry? proposal = (entry as CallersEntry)?.Proposal;
        if (proposal is null)
            entries.Trace?.Won(entries.Group, entry.Term);
        long index = entries.Append(record, proposal);
        // Remember the term in which this node was elected. The only entry without a client proposal is the one that DotNext appends right
        // after winning an election.
        if (proposal is null)
            Volatile.Write(ref _leaderTerm, entry.Term);
        return index;
    }

    /// <summary>
    /// Appends one entry from the leader. If the entry represents a snapshot, moves the start of the log past <paramref name="startIndex"/>
    /// instead.
    /// </summary>
    async ValueTask IAuditTrail<IRaftLogEntry>.AppendAsync<TEntry>(TEntry entry, long startIndex, CancellationToken token)
    {
        if (entry.IsSnapshot)
        {
            // Snapshot files are transferred separately, so check that they are on disk before skipping the entries that they cover.
            if (flushed() < startIndex)
                throw new InvalidOperationException(
                    $"Group {entries.Group}: the snapshot up to {startIndex} is not on this node's disk yet.");
            if (startIndex > entries.Snapshot.Index)
                await entries.SwitchAsync(new StateSwitch(State: null, startIndex, entry.Term)).ConfigureAwait(false);
            return;
        }

        byte[] record = await ToRecordAsync(entry, token).ConfigureAwait(false);
        await entries.ReserveAsync(record.Length, token).ConfigureAwait(false);
        await entries.AppendFromLeader([record], startIndex).ConfigureAwait(false);
    }

    /// <summary>
    /// Appends entries from the leader, and returns once they are synced. For an empty AppendEntries, waits for the sync of the preceding
    /// entry, because the reply acknowledges that entry.
    /// </summary>
    async ValueTask IAuditTrail<IRaftLogEntry>.AppendAsync<TEntry>(
        ILogEntryProducer<TEntry> producer, long startIndex, bool skipCommitted, CancellationToken token)
    {
        if (!skipCommitted && startIndex <= entries.Commit)
            throw new InvalidOperationException($"Group {entries.Group}: entry {startIndex} is committed and cannot be replaced.");
        byte[][] records = new byte[checked((int)producer.RemainingCount)][];
        int count = 0;
        long bytes = 0;
        while (count < records.Length && await producer.MoveNextAsync().ConfigureAwait(false))
        {
            byte[] record = await ToRecordAsync(producer.Current, token).ConfigureAwait(false);
            records[count++] = record;
            bytes += record.Length;
        }

        // Reserve memory for all entries in one call. If requests reserved it entry by entry, they could deadlock, each holding part of the
        // shared budget while waiting for more.
        if (count > 0)
            await entries.ReserveAsync(bytes, token).ConfigureAwait(false);
        Task durable = count == 0 ? entries.DurableAt(startIndex - 1) : entries.AppendFromLeader(records.AsSpan(0, count), startIndex);
        await durable.WaitAsync(token).ConfigureAwait(false);
    }

    ValueTask<long> IAuditTrail.CommitAsync(long endIndex, CancellationToken token) => entries.CommitAsync(endIndex, token);

    /// <summary>Waits until the entry at the given index has been applied to the table.</summary>
    ValueTask IAuditTrail.WaitForApplyAsync(long index, CancellationToken token) => progress.WaitForIndexAsync(index, token);

    ValueTask IAuditTrail.WaitForApplyAsync(CancellationToken token) => progress.WaitForNextAsync(token);

    /// <summary>
    /// Reads a range of entries with <see cref="EntryLog.Read"/> and passes them to DotNext. A compacted range yields a single snapshot
    /// entry, and an empty range yields an empty list.
    /// </summary>
    public ValueTask<TResult> ReadEntriesAsync<TResult>(
        ILogEntryConsumer<IRaftLogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token)
    {
        LogRead read = entries.Read(startIndex, endIndex, isExact: reader.LogEntryMetadataOnly);
        return read.Entries is { } found
            ? reader.ReadAsync<LoggedEntry, EntryBatch>(new EntryBatch(found, startIndex, endIndex), null, token)
            : reader.ReadAsync<SnapshotEntry, SnapshotEntry[]>([new SnapshotEntry(read.SnapshotTerm)], read.SnapshotIndex, token);
    }

    ValueTask<TResult> IAuditTrail<IRaftLogEntry>.ReadAsync<TResult>(
        ILogEntryConsumer<IRaftLogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token) =>
        ReadEntriesAsync(reader, startIndex, endIndex, token);

    ValueTask<TResult> IAuditTrail.ReadAsync<TResult>(
        ILogEntryConsumer<ILogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token) =>
        ReadEntriesAsync(reader, startIndex, endIndex, token);

    private static ValueTask<byte[]> ToRecordAsync<TEntry>(TEntry entry, CancellationToken token)
        where TEntry : IRaftLogEntry =>
        entry.TryGetMemory(out ReadOnlyMemory<byte> payload)
            ? new ValueTask<byte[]>(LogRecord.New(entry.Term, entry.IsConfiguration, payload.Span))
            : CopyAsync(entry, token);

    private static async ValueTask<byte[]> CopyAsync<TEntry>(TEntry entry, CancellationToken token)
        where TEntry : IRaftLogEntry
    {
        using MemoryOwner<byte> copy = await entry.ToMemoryAsync(token: token).ConfigureAwait(false);
        return LogRecord.New(entry.Term, entry.IsConfiguration, copy.Span);
    }

    /// <summary>
    /// A state machine that does nothing. The base class's constructor requires one, but Regatta applies entries without DotNext.
    /// </summary>
    private sealed class NoStateMachine : IStateMachine
    {
        public static readonly NoStateMachine Instance = new();

        public ISnapshot? Snapshot => null;

        public ValueTask ReclaimGarbageAsync(long watermark, CancellationToken token) => default;

        public ValueTask<long> ApplyAsync(LogEntry entry, CancellationToken token) => new(entry.Index);
    }
}
