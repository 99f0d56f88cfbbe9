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
/// <param name="baseLogDirectory">A scratch directory for the base class's empty log. It may be deleted between runs.</param>
/// <param name="getFlushedIndex">Returns the index of the last entry that was flushed to the table's files, as read from disk.</param>
internal sealed class DotNextLogAdapter(string baseLogDirectory, EntryLog entries, AppliedProgress progress, Func<long> getFlushedIndex)
    : WriteAheadLog(new Options { Location = baseLogDirectory }, NullStateMachine.Instance), IPersistentState
{
    private long _leaderTerm;

    public EntryLog Entries => entries;

    /// <summary>
    /// Closes and deletes the unused log of the DotNext base class, which would cost four files and two background tasks per table.
    /// </summary>
    public async ValueTask CloseBaseLogAsync()
    {
        await DisposeAsync().ConfigureAwait(false);
        try
        {
            Directory.Delete(baseLogDirectory, recursive: true);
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
    public long LastElectedTerm => Volatile.Read(ref _leaderTerm);

    bool IAuditTrail.IsLogEntryLengthAlwaysPresented => true;

    long IAuditTrail.LastCommittedEntryIndex => entries.CommitIndex;

    long IAuditTrail.LastEntryIndex => entries.LastIndex;

    long IPersistentState.Term => entries.Term;

    /// <summary>Does nothing, because the log was loaded and checked before it was passed to DotNext.</summary>
    Task IAuditTrail.InitializeAsync(CancellationToken token) => Task.CompletedTask;

    bool IPersistentState.IsVotedFor(in ClusterMemberId id) => entries.CanVoteFor(GroupMemberProxy.ToNodeId(id));

    async ValueTask<long> IPersistentState.IncrementTermAsync(ClusterMemberId member, CancellationToken token)
    {
        long vote = GroupMemberProxy.ToNodeId(member);
        return (await entries.SetTermAsync(state => state with { Term = state.Term + 1, Vote = vote }).ConfigureAwait(false)).Term;
    }

    async ValueTask IPersistentState.UpdateTermAsync(long term, bool resetLastVote, CancellationToken token) =>
        await entries.SetTermAsync(state => state with { Term = term, Vote = resetLastVote ? 0 : state.Vote }).ConfigureAwait(false);

    async ValueTask IPersistentState.UpdateVotedForAsync(ClusterMemberId member, CancellationToken token)
    {
        long vote = GroupMemberProxy.ToNodeId(member);
        await entries.SetTermAsync(state => state with { Vote = vote }).ConfigureAwait(false);
    }

    /// <summary>
    /// Appends an entry as the leader. It is safe to replicate the entry before it is synced, because <see cref="IAuditTrail.CommitAsync"/>
    /// waits for the sync.
    /// </summary>
    async ValueTask<long> IAuditTrail<IRaftLogEntry>.AppendAsync<TEntry>(TEntry entry, CancellationToken token)
    {
        byte[] record = await ToRecordAsync(entry, token).ConfigureAwait(false);
        await entries.ReserveUnsyncedBytesAsync(record.Length, token).ConfigureAwait(false);
        ProposedEntry? proposal = (entry as ProposalLogEntry)?.Proposal;
        if (proposal is null)
            entries.Trace?.RecordElected(entries.Group, entry.Term);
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
            if (getFlushedIndex() < startIndex)
                throw new InvalidOperationException(
                    $"Group {entries.Group}: the snapshot up to {startIndex} is not on this node's disk yet.");
            if (startIndex > entries.Snapshot.Index)
                await entries.InstallSnapshotAsync(new SnapshotMetadata(TableCopyId: null, startIndex, entry.Term)).ConfigureAwait(false);
            return;
        }

        byte[] record = await ToRecordAsync(entry, token).ConfigureAwait(false);
        await entries.ReserveUnsyncedBytesAsync(record.Length, token).ConfigureAwait(false);
        await entries.AppendFromLeader([record], startIndex).ConfigureAwait(false);
    }

    /// <summary>
    /// Appends entries from the leader, and returns once they are synced. For an empty AppendEntries, waits for the sync of the preceding
    /// entry, because the reply acknowledges that entry.
    /// </summary>
    async ValueTask IAuditTrail<IRaftLogEntry>.AppendAsync<TEntry>(
        ILogEntryProducer<TEntry> producer, long startIndex, bool skipCommitted, CancellationToken token)
    {
        if (!skipCommitted && startIndex <= entries.CommitIndex)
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
            await entries.ReserveUnsyncedBytesAsync(bytes, token).ConfigureAwait(false);
        Task syncTask = count == 0 ? entries.GetSyncTask(startIndex - 1) : entries.AppendFromLeader(records.AsSpan(0, count), startIndex);
        await syncTask.WaitAsync(token).ConfigureAwait(false);
    }

    ValueTask<long> IAuditTrail.CommitAsync(long endIndex, CancellationToken token) => entries.CommitAsync(endIndex, token);

    ValueTask IAuditTrail.WaitForApplyAsync(long index, CancellationToken token) => progress.WaitForIndexAsync(index, token);

    ValueTask IAuditTrail.WaitForApplyAsync(CancellationToken token) => progress.WaitForNextAsync(token);

    /// <summary>
    /// Reads a range of entries with <see cref="EntryLog.Read"/> and passes them to DotNext. A compacted range yields a single snapshot
    /// entry, and an empty range yields an empty list.
    /// </summary>
    public ValueTask<TResult> ReadEntriesAsync<TResult>(
        ILogEntryConsumer<IRaftLogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token)
    {
        LogReadResult read = entries.Read(startIndex, endIndex, isExact: reader.LogEntryMetadataOnly);
        if (read.Entries is { } batch)
            return reader.ReadAsync<StoredLogEntry, EntryBatch>(new EntryBatch(batch, startIndex, endIndex), null, token);
        return reader.ReadAsync<SnapshotEntry, SnapshotEntry[]>([new SnapshotEntry(read.SnapshotTerm)], read.SnapshotIndex, token);
    }

    ValueTask<TResult> IAuditTrail<IRaftLogEntry>.ReadAsync<TResult>(
        ILogEntryConsumer<IRaftLogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token) =>
        ReadEntriesAsync(reader, startIndex, endIndex, token);

    ValueTask<TResult> IAuditTrail.ReadAsync<TResult>(
        ILogEntryConsumer<ILogEntry, TResult> reader, long startIndex, long endIndex, CancellationToken token) =>
        ReadEntriesAsync(reader, startIndex, endIndex, token);

    private static ValueTask<byte[]> ToRecordAsync<TEntry>(TEntry entry, CancellationToken token)
        where TEntry : IRaftLogEntry
    {
        if (entry.TryGetMemory(out ReadOnlyMemory<byte> payload))
            return new ValueTask<byte[]>(LogRecord.Create(entry.Term, entry.IsConfiguration, payload.Span));
        return ToLogRecordAsync(entry, token);
    }

    private static async ValueTask<byte[]> ToLogRecordAsync<TEntry>(TEntry entry, CancellationToken token)
        where TEntry : IRaftLogEntry
    {
        using MemoryOwner<byte> copy = await entry.ToMemoryAsync(token: token).ConfigureAwait(false);
        return LogRecord.Create(entry.Term, entry.IsConfiguration, copy.Span);
    }

    /// <summary>The base class's constructor requires a state machine, but Regatta applies entries without DotNext.</summary>
    private sealed class NullStateMachine : IStateMachine
    {
        public static readonly NullStateMachine Instance = new();

        public ISnapshot? Snapshot => null;

        public ValueTask ReclaimGarbageAsync(long watermark, CancellationToken token) => default;

        public ValueTask<long> ApplyAsync(LogEntry entry, CancellationToken token) => new(entry.Index);
    }
}
