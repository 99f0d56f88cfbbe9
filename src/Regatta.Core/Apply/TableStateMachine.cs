using System.Diagnostics;
using Regatta.Core.Codecs;

namespace Regatta.Core.Apply;

/// <summary>
/// The Raft state machine of one table, which applies committed entries to the table's store. It is deterministic: the same entries produce
/// the same data, revisions and history hash on every node of every site, regardless of how they are batched. Not thread-safe.
/// </summary>
/// <param name="store">Must have no other writer, because the machine caches what it has written.</param>
/// <param name="pageBytes">The maximum bytes of records in a transaction's response. It never affects the table's state.</param>
/// <param name="siteId">Id of this node's site. The table accepts client writes only while this site is the leader site.</param>
public sealed class TableStateMachine(ITableStore store, int pageBytes, Guid siteId)
{
    private readonly CommandExecutor _executor = new(new WriteOverlayView(), pageBytes, siteId);

    /// <summary>Null before this state machine's first write.</summary>
    private AppliedState? _lastApplied;

    public TableStateMachine(ITableStore store, Guid siteId)
        : this(store, PageSize.DefaultBytes, siteId)
    {
    }

    /// <summary>Called for each write that carries a client's trace context, before the write becomes visible to readers.</summary>
    public Action<Incarnation, long, ActivityContext>? OnTracedWrite { init => _executor.OnTracedWrite = value; }

    /// <summary>
    /// Called when a batch of changes from another site is skipped, because it does not follow the table's current revision or is for
    /// another incarnation of the table. The callback receives the entry's Raft index, and runs before the new applied index is stored.
    /// </summary>
    public Action<long, ReplicatedBatch>? OnBatchSkipped { init => _executor.OnBatchSkipped = value; }

    /// <summary>
    /// Applies entries to the store, skipping any that were already applied before a restart. This normally takes one atomic write. It
    /// takes several if many overwritten values have to be copied to the changelog.
    /// </summary>
    /// <remarks>If this method throws, the command results are invalid, and the node must stop to avoid diverging from its peers.</remarks>
    /// <exception cref="InvalidDataException">A payload is damaged or of an unknown format, or an entry is missing.</exception>
    public void Apply(ReadOnlySpan<CommittedEntry> entries)
    {
        long applied = store.Applied.Index;
        while (!entries.IsEmpty && entries[0].Index <= applied)
            entries = entries[1..];
        while (!entries.IsEmpty)
            entries = entries[ApplyOneBatch(entries)..];
    }

    private int ApplyOneBatch(ReadOnlySpan<CommittedEntry> entries)
    {
        AppliedState applied = store.Applied;
        // Count the leases on the first call, and again whenever a snapshot has replaced the store's state.
        if (applied != _lastApplied)
            _executor.Leases.Load(store);
        using ITableBatch batch = store.NewBatch();
        _executor.Begin(store.LatestView, batch, applied, store.SaveValuesBeforeRevision, store.KeepsHistory);
        try
        {
            int count = 0;
            while (count < entries.Length && !_executor.IsBatchFull)
            {
                ref readonly CommittedEntry entry = ref entries[count++];
                if (entry.Index != applied.Index + count)
                    throw new InvalidDataException($"Entry {entry.Index} is to be applied where entry {applied.Index + count} is due.");
                Apply(entry);
            }

            AppliedState nextState = applied with
            {
                Index = applied.Index + count,
                Term = entries[count - 1].Term,
                Revision = _executor.Revision,
                Chain = _executor.Revision == 0 ? applied.Chain : _executor.Chain,
                Epoch = _executor.Epoch,
                Compacted = _executor.CompactRevision,
                Break = _executor.Break,
                Staging = _executor.RevisionScheme,
                IsPendingDeleteOrReplace = _executor.IsPendingDeleteOrReplace,
            };
            batch.SetLeaseCount(_executor.Leases.Count);
            store.Write(batch, nextState);
            _lastApplied = nextState;
            _executor.OnWritten();
            return count;
        }
        finally
        {
            _executor.ReleaseBatch();
        }
    }

    private void Apply(in CommittedEntry entry)
    {
        try
        {
            _executor.CurrentEntry = (entry.Index, entry.Term);
            var reader = new EntryReader(entry.Payload);
            for (int position = 0; reader.TryReadKind(out CommandKind kind); position++)
            {
                bool wantResult = entry.Results is not null;
                CommandResult? result = kind == CommandKind.Put
                    ? _executor.Execute(reader.ReadPut(), wantResult)
                    : _executor.Execute(reader.ReadBody(kind), wantResult);
                if (result is not null)
                    entry.Results!.SetResultAt(position, result);
            }
        }
        catch (InvalidDataException e)
        {
            throw new InvalidDataException($"Entry {entry.Index} of term {entry.Term} cannot be applied. {e.Message}", e);
        }
    }
}
