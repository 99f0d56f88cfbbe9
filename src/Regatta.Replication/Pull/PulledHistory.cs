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
/// <param name="largestGap">Maximum number of consecutive missing revisions.</param>
internal sealed class PulledHistory(Incarnation incarnation, long revision, int largestGap)
{
    private const long HighestRevision = 1L << 53;

    /// <summary>The revision that the table will reach once all batches returned so far are applied.</summary>
    public long Revision { get; private set; } = revision;

    /// <summary>Builds the next batch from the received commands. Returns null if they contain no new revision.</summary>
    /// <exception cref="InvalidDataException">The revisions are not in ascending order, or too many are missing.</exception>
    public ReplicatedBatch? Next(ImmutableArray<RevisedCommand> items)
    {
        ImmutableArray<TableCommand>.Builder commands = ImmutableArray.CreateBuilder<TableCommand>(items.Length);
        long before = Revision;
        long previous = 0;
        foreach (RevisedCommand item in items)
        {
            if (item.Revision <= previous)
                throw new InvalidDataException($"the leader site sent revision {item.Revision} after revision {previous}");
            previous = item.Revision;
            if (item.Revision <= Revision)
                continue;
            if (item.Command is not (BreakCommand or ReleaseCommand))
                Fill(commands, item.Revision - 1);
            else if (item.Command is ReleaseCommand release && (release.Before != Revision || release.Revision != item.Revision))
                throw new InvalidDataException($"the leader site sent a release that does not follow revision {Revision}");
            else if (item.Command is BreakCommand jump && (jump.Revision != item.Revision || jump.Revision > HighestRevision))
                throw new InvalidDataException($"the leader site sent a history break to {jump.Revision} as revision {item.Revision}");
            commands.Add(item.Command);
            if (item.Trace is { } trace)
                TracedWrites.Add(incarnation, item.Revision, trace);
            Revision = item.Revision;
        }

        return commands.Count == 0 ? null : new ReplicatedBatch(incarnation, before, commands.DrainToImmutable());
    }

    private void Fill(ImmutableArray<TableCommand>.Builder commands, long last)
    {
        if (last - Revision > largestGap)
            throw new InvalidDataException(
                $"the leader site left out {last - Revision} revisions after {Revision}; at most {largestGap} are allowed");
        for (; Revision < last; Revision++)
            commands.Add(new DummyCommand());
    }
}
