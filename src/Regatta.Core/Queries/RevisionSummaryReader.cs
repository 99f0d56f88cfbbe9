using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Reads the changelog from newest to oldest, and summarizes each revision. Not thread-safe.</summary>
/// <param name="prefix">The summaries include only keys with this prefix.</param>
/// <param name="startRevision">The revision to start at. It is capped at the table's current revision.</param>
public sealed class RevisionSummaryReader(ITableReader table, ReadOnlyMemory<byte> prefix, long startRevision)
{
    public const int MaxKeysPerSummary = 100;

    private const int MaxBytesPerRead = 1 << 16;

    /// <summary>The estimated cost of a seek, expressed as the number of bytes that could be read in the same time.</summary>
    private const int SeekCostBytes = 1 << 10;

    private SummaryBuilder? _builder;

    /// <summary>The next revision to summarize, counting down. 0 if none is left.</summary>
    public long NextRevision { get; private set; } = Math.Min(startRevision, table.Revision);

    /// <summary>The changelog's oldest revision, if reading stopped because older ones were compacted. Otherwise 0.</summary>
    public long CompactedBefore { get; private set; }

    /// <summary>
    /// An estimate of the work done so far, in bytes. Each summarized revision adds the bytes read for it, plus a fixed amount for the
    /// seek.
    /// </summary>
    public long WorkDoneBytes { get; private set; }

    /// <summary>
    /// Reads one part of revision <c>NextRevision</c> from the changelog, and summarizes the revision once all parts have been read.
    /// Requires <c>NextRevision &gt; 0</c>.
    /// </summary>
    /// <returns>The finished summary, or null if more calls are needed or no revision is left.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public RevisionSummary? Advance()
    {
        IChangeReader changes = _builder?.Changes ?? table.OpenChanges(NextRevision, ChangeParts.WithRemovedKeys);
        switch (changes.Read(_builder is null ? 1 : MaxBytesPerRead))
        {
            case ChangelogRead.Compacted compacted:
                (NextRevision, CompactedBefore) = (0, compacted.OldestRevision);
                return null;
            case ChangelogRead.Records { Items: var parts } when _builder is not null && parts[0].Revision == NextRevision:
                foreach (StoredChange part in parts.TakeWhile(change => change.Revision == NextRevision))
                    _builder.AddRemovedKeys(part.Record);
                break;
            // NextRevision does not exist, because a history break or a release jumped over it. We read backwards, so continue with the
            // last revision before the jump.
            case ChangelogRead.Records { Items: [var firstPart, ..] } when _builder is null && firstPart.Revision > NextRevision:
                NextRevision = GetPreviousRevision(firstPart);
                return null;
            case ChangelogRead.Records { Items: [var firstPart, ..] } when _builder is null:
                _builder = new SummaryBuilder(changes, firstPart, prefix);
                break;
            default:
                throw new TableClosedException("The table was replaced while its log was being read.");
        }

        if (_builder.UnreadKeyCount > 0)
            return null;
        RevisionSummary summary = _builder.Summarize();
        (NextRevision, WorkDoneBytes, _builder) =
            (GetPreviousRevision(_builder.FirstPart), WorkDoneBytes + SeekCostBytes + _builder.BytesRead, null);
        return summary;
    }

    private static long GetPreviousRevision(in StoredChange firstPart) =>
        ChangeCodec.ReadPreviousRevision(firstPart.Record.Span) ?? firstPart.Revision - 1;

    /// <summary>
    /// Builds the summary of the revision being read. This can take several reads, because the keys removed by range deletes can span many
    /// changelog records.
    /// </summary>
    private sealed class SummaryBuilder
    {
        private readonly ReadOnlyMemory<byte> _keyPrefixFilter;
        private readonly ImmutableArray<Change> _changes;
        private readonly List<(int Position, SummarizedKeyChange Key)> _singleKeys = [];
        private readonly List<(int Position, SummarizedKeyChange Key)> _rangeDeletedKeys = [];
        private long _changeCount;

        public SummaryBuilder(IChangeReader changes, StoredChange firstPart, ReadOnlyMemory<byte> prefix)
        {
            (Changes, FirstPart, BytesRead) = (changes, firstPart, firstPart.Record.Length);
            (_keyPrefixFilter, _changes) = (prefix, ChangeCodec.Read(firstPart.Record).Changes);
            foreach ((int position, Change change) in _changes.Index())
            {
                if (change is Change.Put put)
                    Add(_singleKeys, position, new SummarizedKeyChange(put.Key, IsDeleted: false));
                else if (change is Change.Delete delete)
                    Add(_singleKeys, position, new SummarizedKeyChange(delete.Key, IsDeleted: true));
                else if (change is Change.DeleteRange range)
                    UnreadKeyCount += range.DeletedCount;
            }
        }

        public IChangeReader Changes { get; }

        public StoredChange FirstPart { get; }

        public long UnreadKeyCount { get; private set; }

        public long BytesRead { get; private set; }

        public void AddRemovedKeys(ReadOnlyMemory<byte> part)
        {
            RemovedKeys removed = ChangeCodec.ReadRemovedKeys(part);
            UnreadKeyCount -= removed.Keys.Length;
            BytesRead += part.Length;
            foreach (RemovedKey removedKey in removed.Keys)
                Add(_rangeDeletedKeys, removed.ChangeIndex, new SummarizedKeyChange(removedKey.Key, IsDeleted: true));
        }

        public RevisionSummary Summarize()
        {
            (SiteEpoch epoch, Incarnation incarnation) = _changes switch
            {
                [Change.Epoch marker] => (marker.NewEpoch, marker.Incarnation),
                [Change.Break historyBreak] => (historyBreak.NewEpoch, historyBreak.Incarnation),
                [Change.Release { Command.HiddenRecords: [] } release] => (release.Command.NewEpoch, release.Command.Incarnation),
                _ => default,
            };
            return new RevisionSummary(
                FirstPart.Revision, ChangeCodec.ReadOrigin(FirstPart.Record),
                [.. _singleKeys.Concat(_rangeDeletedKeys).OrderBy(static entry => entry.Position).Take(MaxKeysPerSummary)
                    .Select(static entry => entry.Key)], _changeCount)
            {
                RevisionBeforeBreak = _changes is [Change.Break breakChange] ? breakChange.PreviousRevision : null,
                EnteredEpoch = epoch,
                Incarnation = incarnation,
            };
        }

        private void Add(List<(int, SummarizedKeyChange)> keys, int position, SummarizedKeyChange key)
        {
            if (!key.Key.Span.StartsWith(_keyPrefixFilter.Span))
                return;
            _changeCount++;
            if (keys.Count < MaxKeysPerSummary)
                keys.Add((position, key));
        }
    }
}

/// <summary>What one revision has changed, without the values.</summary>
/// <param name="Origin">The author and time of the change, or null if they are unknown.</param>
/// <param name="FirstKeyChanges">
/// The first <see cref="RevisionSummaryReader.MaxKeysPerSummary"/> changes, in the order in which they were made.
/// </param>
/// <param name="ChangeCount">The total number of puts and deleted keys.</param>
public sealed record RevisionSummary(
    long Revision, CommandOrigin? Origin, ImmutableArray<SummarizedKeyChange> FirstKeyChanges, long ChangeCount)
{
    /// <summary>If this revision is a history break, the last revision before the break. Otherwise null.</summary>
    public long? RevisionBeforeBreak { get; init; }

    /// <summary>The epoch that the table entered at this revision. For all other revisions, its number is 0.</summary>
    public SiteEpoch EnteredEpoch { get; init; }

    /// <summary>The incarnation of the table that entered <see cref="EnteredEpoch"/>.</summary>
    public Incarnation Incarnation { get; init; }
}

public readonly record struct SummarizedKeyChange(ReadOnlyMemory<byte> Key, bool IsDeleted);
