using System.IO.Hashing;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Codecs;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Repairs;

/// <summary>The entries that a closed table has only in the Raft log. The node may have served them before it crashed.</summary>
/// <param name="flushed">What the table's files hold.</param>
internal sealed class UnflushedLog(RaftLogStore log, long group, AppliedState flushed)
{
    private const int ChangelogPageBytes = 64 << 10;

    /// <summary>Returns the index, term and revision that the table would reach if it could apply the entries.</summary>
    public AppliedState PredictStateAfterReplay()
    {
        AppliedState state = log.ReadHardState(group) is { } hardState && hardState.SnapshotIndex > flushed.Index
            ? flushed with { Index = hardState.SnapshotIndex, Term = hardState.SnapshotTerm }
            : flushed;
        Scan((index, record) =>
        {
            long revision = ReadCommands(record).GetMaxRevisionAfter(state.Incarnation, state.Revision);
            state = state with { Index = index, Term = LogRecord.ReadTerm(record), Revision = revision };
            return true;
        });
        return state;
    }

    public HandoverPosition? FindHandover()
    {
        HandoverPosition? position = null;
        Scan((_, record) =>
        {
            position = HandoverPosition.After(position, ReadCommands(record), flushed);
            return true;
        });
        return position;
    }

    /// <summary>
    /// Whether a table has other changes than those that were replicated to the log, as far as its changelog shows. Their history hash
    /// cannot be computed without the damaged table, so this compares the keys and values.
    /// </summary>
    public bool HasConflict(ITableReader table)
    {
        bool hasConflict = false;
        AppliedState last = PredictStateAfterReplay();
        Scan((_, record) => !(hasConflict = HasConflict(ReadCommands(record), last, table)));
        return hasConflict;
    }

    /// <param name="last">The result of <see cref="PredictStateAfterReplay"/>.</param>
    public static bool HasConflict(EntryReader entry, in AppliedState last, ITableReader table)
    {
        bool hasConflict = false;
        while (!hasConflict && entry.TryRead(out TableCommand? command))
        {
            hasConflict = command switch
            {
                ReplicatedBatch batch when IsEmptyFirstRevision(batch) && !MayHaveGivenUp(table, last) => false,
                ReplicatedBatch batch => HasConflict(batch, table.OpenChanges(batch.BaseRevision + 1, ChangeParts.ChangesAndOrigin)),
                InstallCommand or CompactCommand or GrantLeaseCommand or CheckpointLeasesCommand or MarkRetiringCommand => false,
                // This site created these revisions while it led. Their effects are unknown, but only a break can have given them up.
                _ => MayHaveGivenUp(table, last),
            };
        }

        return hasConflict;
    }

    // A leader site proposes this batch for an empty table, and skips it if a write comes first. Revision 1 is then that write.
    private static bool IsEmptyFirstRevision(ReplicatedBatch batch) => batch is { BaseRevision: 0, Commands: [DummyCommand] };

    private static bool MayHaveGivenUp(ITableReader table, in AppliedState last) =>
        table.Break != last.Break && table.Break.MaySkip(last.Revision);

    private static bool HasConflict(ReplicatedBatch batch, IChangeReader changes)
    {
        for (int next = 0; next < batch.Commands.Length;)
        {
            ChangelogRead read = changes.Read(ChangelogPageBytes);
            if (read is not ChangelogRead.Records { Items: var records })
                return read is ChangelogRead.CaughtUp;
            foreach (StoredChange change in records.Take(batch.Commands.Length - next))
            {
                if (!GetEffects(ChangeCodec.Read(change.Record).ToCommand()).SequenceEqual(GetEffects(batch.Commands[next++])))
                    return true;
            }
        }

        return false;
    }

    // The same change can be a command of its own or an operation of a transaction.
    private static IEnumerable<(string Kind, UInt128, UInt128)> GetEffects(object change) => change switch
    {
        PutCommand put => [("put", Hash(put.Key), Hash(put.Value))],
        TxnOp.Put put => [("put", Hash(put.Key), Hash(put.Value))],
        DeleteRangeCommand delete => GetEffects(delete.Range),
        TxnOp.DeleteRange delete => GetEffects(delete.Keys),
        // On the wire, a range from the empty key starts with a zero byte.
        KeyRange range => [("delete", Hash(range.Start.TrimEnd((byte)0)), Hash(range.End))],
        TxnCommand txn => txn.Success.SelectMany(GetEffects),
        ReleaseCommand release => release.Operations.SelectMany(GetEffects).Prepend(("release", (ulong)release.NewRevision, UInt128.Zero)),
        BreakCommand historyBreak => [("break", (ulong)historyBreak.TargetRevision, 0)],
        _ => [],
    };

    private static UInt128 Hash(ReadOnlyMemory<byte> bytes) => XxHash128.HashToUInt128(bytes.Span);

    private static EntryReader ReadCommands(byte[] record) =>
        new(LogRecord.IsConfiguration(record) ? default : LogRecord.GetPayload(record));

    private void Scan(Func<long, byte[], bool> visit) => log.Scan(group, flushed.Index + 1, long.MaxValue - 1, visit);
}
