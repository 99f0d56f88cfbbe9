using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>
/// Converts the commands received from the leader site into batches with consecutive revisions. A Regatta leader site sends every revision;
/// Go Regatta may skip some, and these gaps are filled with no-op commands. Not thread-safe.
/// </summary>
/// <param name="revision">The local table's revision before the first batch.</param>
/// <param name="maxGap">Maximum number of consecutive missing revisions.</param>
internal sealed class PulledBatchBuilder(Incarnation incarnation, long revision, int maxGap)
{
    private const long MaxRevision = 1L << 53;

    /// <summary>The revision that the table will reach once all batches returned so far are applied.</summary>
    public long LastBatchedRevision { get; private set; } = revision;

    /// <summary>Returns null if the commands contain no new revision.</summary>
    /// <exception cref="InvalidDataException">The revisions are not in ascending order, or too many are missing.</exception>
    public ReplicatedBatch? NextBatch(ImmutableArray<RevisionedCommand> items)
    {
        ImmutableArray<TableCommand>.Builder commands = ImmutableArray.CreateBuilder<TableCommand>(items.Length);
        long startRevision = LastBatchedRevision;
        long previous = 0;
        foreach (RevisionedCommand item in items)
        {
            if (item.Revision <= previous)
                throw new InvalidDataException($"the leader site sent revision {item.Revision} after revision {previous}");
            previous = item.Revision;
            if (item.Revision <= LastBatchedRevision)
                continue;
            if (item.Command is not (BreakCommand or ReleaseCommand))
                FillGap(commands, item.Revision - 1);
            else if (item.Command is ReleaseCommand release
                && (release.BaseRevision != LastBatchedRevision || release.NewRevision != item.Revision))
                throw new InvalidDataException($"the leader site sent a release that does not follow revision {LastBatchedRevision}");
            else if (item.Command is BreakCommand historyBreak
                && (historyBreak.TargetRevision != item.Revision || historyBreak.TargetRevision > MaxRevision))
                throw new InvalidDataException(
                    $"the leader site sent a history break to {historyBreak.TargetRevision} as revision {item.Revision}");
            commands.Add(item.Command);
            if (item.Trace is { } trace)
                TracedWrites.Add(incarnation, item.Revision, trace);
            LastBatchedRevision = item.Revision;
        }

        return commands.Count == 0 ? null : new ReplicatedBatch(incarnation, startRevision, commands.DrainToImmutable());
    }

    private void FillGap(ImmutableArray<TableCommand>.Builder commands, long lastRevision)
    {
        if (lastRevision - LastBatchedRevision > maxGap)
            throw new InvalidDataException(
                $"the leader site left out {lastRevision - LastBatchedRevision} revisions after {LastBatchedRevision}; "
                + $"at most {maxGap} are allowed");
        for (; LastBatchedRevision < lastRevision; LastBatchedRevision++)
            commands.Add(new DummyCommand());
    }
}
