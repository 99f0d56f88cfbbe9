using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Reads the changelog from newest to oldest, and summarizes each revision. Not thread-safe.</summary>
/// <param name="prefix">The summaries include only keys with this prefix.</param>
/// <param name="newest">The revision to start at. It is capped at the table's current revision.</param>
public sealed class RevisionLog(ITableReader table, ReadOnlyMemory<byte> prefix, long newest)
{
    /// <summary>The maximum number of keys listed in a revision's summary.</summary>
    public const int MostKeys = 100;

    private const int PartBytes = 1 << 16;

    /// <summary>The estimated cost of a seek, expressed as the number of bytes that could be read in the same time.</summary>
    private const int SeekBytes = 1 << 10;

    private OpenRevision? _open;

    /// <summary>The next revision to summarize, counting down. 0 if none is left.</summary>
    public long Next { get; private set; } = Math.Min(newest, table.Revision);

    /// <summary>The changelog's oldest revision, if reading stopped because older ones were compacted. Otherwise 0.</summary>
    public long CompactedBefore { get; private set; }

    /// <summary>
    /// An estimate of the work done so far, in bytes. Each summarized revision adds the bytes read for it, plus a fixed amount for the
    /// seek.
    /// </summary>
    public long Cost { get; private set; }

    /// <summary>
    /// Reads one part of revision <c>Next</c> from the changelog, and summarizes the revision once all parts have been read. Requires
    /// <c>Next &gt; 0</c>.
    /// </summary>
    /// <returns>The finished summary, or null if more calls are needed or no revision is left.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public RevisionSummary? Advance()
    {
        IChangeReader changes = _open?.Changes ?? table.OpenChanges(Next, ChangeParts.RemovedKeys);
        switch (changes.Read(_open is null ? 1 : PartBytes))
        {
            case ChangelogRead.Compacted compacted:
                (Next, CompactedBefore) = (0, compacted.Oldest);
                return null;
            case ChangelogRead.Records { Items: var parts } when _open is not null && parts[0].Revision == Next:
                foreach (StoredChange part in parts.TakeWhile(one => one.Revision == Next))
                    _open.AddRemovedKeys(part.Record);
                break;
            // Revision Next does not exist, because a history break or a release jumped over it. We read backwards, so continue with the
            // last revision before the jump.
            case ChangelogRead.Records { Items: [var first, ..] } when _open is null && first.Revision > Next:
                Next = Previous(first);
                return null;
            case ChangelogRead.Records { Items: [var first, ..] } when _open is null:
                _open = new OpenRevision(changes, first, prefix);
                break;
            default:
                throw new TableClosedException("The table was replaced while its log was being read.");
        }

        if (_open.UnreadKeys > 0)
            return null;
        RevisionSummary summary = _open.Summarize();
        (Next, Cost, _open) = (Previous(_open.First), Cost + SeekBytes + _open.Bytes, null);
        return summary;
    }

    private static long Previous(in StoredChange first) => ChangeCodec.ReadPrevious(first.Record.Span) ?? first.Revision - 1;

    /// <summary>
    /// Builds the summary of the revision being read. This can take several reads, because the keys removed by range deletes can span many
    /// changelog records.
    /// </summary>
    private sealed class OpenRevision
    {
        private readonly ReadOnlyMemory<byte> _prefix;
        private readonly ImmutableArray<Change> _changes;
        private readonly List<(int Position, LoggedKey Key)> _named = [];
        private readonly List<(int Position, LoggedKey Key)> _removed = [];
        private long _count;

        public OpenRevision(IChangeReader changes, StoredChange first, ReadOnlyMemory<byte> prefix)
        {
            (Changes, First, Bytes) = (changes, first, first.Record.Length);
            (_prefix, _changes) = (prefix, ChangeCodec.Read(first.Record).Changes);
            foreach ((int position, Change change) in _changes.Index())
            {
                if (change is Change.Put put)
                    Add(_named, position, new LoggedKey(put.Key, IsDeleted: false));
                else if (change is Change.Delete delete)
                    Add(_named, position, new LoggedKey(delete.Key, IsDeleted: true));
                else if (change is Change.DeleteRange range)
                    UnreadKeys += range.Removed;
            }
        }

        public IChangeReader Changes { get; }

        public StoredChange First { get; }

        public long UnreadKeys { get; private set; }

        public long Bytes { get; private set; }

        public void AddRemovedKeys(ReadOnlyMemory<byte> part)
        {
            RemovedKeys removed = ChangeCodec.ReadRemovedKeys(part);
            UnreadKeys -= removed.Keys.Length;
            Bytes += part.Length;
            foreach (RemovedKey one in removed.Keys)
                Add(_removed, removed.Position, new LoggedKey(one.Key, IsDeleted: true));
        }

        public RevisionSummary Summarize()
        {
            (SiteEpoch epoch, Incarnation incarnation) = _changes switch
            {
                [Change.Epoch marker] => (marker.Begun, marker.Incarnation),
                [Change.Break jump] => (jump.Begun, jump.Incarnation),
                [Change.Release { Command.Records: [] } release] => (release.Command.Epoch, release.Command.Incarnation),
                _ => default,
            };
            return new RevisionSummary(
                First.Revision, ChangeCodec.ReadOrigin(First.Record),
                [.. _named.Concat(_removed).OrderBy(static one => one.Position).Take(MostKeys).Select(static one => one.Key)], _count)
            {
                BreakAfter = _changes is [Change.Break skip] ? skip.Previous : null,
                Epoch = epoch,
                Incarnation = incarnation,
            };
        }

        private void Add(List<(int, LoggedKey)> keys, int position, LoggedKey key)
        {
            if (!key.Key.Span.StartsWith(_prefix.Span))
                return;
            _count++;
            if (keys.Count < MostKeys)
                keys.Add((position, key));
        }
    }
}

/// <summary>What one revision has changed, without the values.</summary>
/// <param name="Origin">The author and time of the change, or null if they are unknown.</param>
/// <param name="Keys">The first <see cref="RevisionLog.MostKeys"/> changes, in the order in which they were made.</param>
/// <param name="Changes">The total number of puts and deleted keys.</param>
public sealed record RevisionSummary(long Revision, CommandOrigin? Origin, ImmutableArray<LoggedKey> Keys, long Changes)
{
    /// <summary>If this revision is a history break, the last revision before the break. Otherwise null.</summary>
    public long? BreakAfter { get; init; }

    /// <summary>The epoch that the table entered at this revision. For all other revisions, its number is 0.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>The incarnation of the table that entered <see cref="Epoch"/>.</summary>
    public Incarnation Incarnation { get; init; }
}

/// <summary>A key that a revision has put or deleted.</summary>
public readonly record struct LoggedKey(ReadOnlyMemory<byte> Key, bool IsDeleted);
