using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Replication.Feed;

/// <summary>
/// Streams a table's changes to a follower site, starting at a given revision. The feed holds only its position and one batch of changes,
/// so a slow follower does not delay writes or other followers. If the follower's next revision was compacted, the feed tells it to fetch a
/// snapshot.
/// </summary>
/// <remarks>
/// The caller must run a read barrier (Raft's ReadIndex) before reading the feed. Otherwise, if this node is lagging, it could wrongly
/// report that the follower is ahead.
/// </remarks>
/// <param name="batchBytes">
/// The approximate size limit of one <see cref="FeedItem.Commands"/>, in bytes. A revision that exceeds it is sent alone.
/// </param>
public sealed class ChangeFeed(ITableGroup group, Incarnation incarnation, int batchBytes, TimeProvider time)
{
    /// <summary>
    /// How often the feed repeats <see cref="FeedItem.CaughtUp"/> to a follower that has caught up, while there are no new changes.
    /// </summary>
    public static readonly TimeSpan IdleHeartbeatInterval = TimeSpan.FromSeconds(1);

    /// <summary>Awaited before <see cref="ReadAsync"/> loads a batch, so that the caller can reserve memory for it.</summary>
    public Func<CancellationToken, ValueTask>? ReserveBatchMemory { get; init; }

    /// <summary>
    /// Streams the table's changes from the given position. Stops early if the follower is ahead, has diverged or needs a snapshot.
    /// </summary>
    /// <param name="follow">If true, waits for new revisions at the end of the changelog. If false, stops there.</param>
    /// <exception cref="TableClosedException">The table was deleted, or the node is stopping.</exception>
    /// <exception cref="OperationCanceledException">The call was cancelled.</exception>
    public async IAsyncEnumerable<FeedItem> ReadAsync(
        FeedPosition position, bool follow, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(position.NextRevision, 1, nameof(position));
        if (ValidatePosition(position) is { } refusal)
        {
            yield return refusal;
            yield break;
        }

        bool hasSentEnd = false;
        while (true)
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (ReserveBatchMemory is not null && position.NextRevision <= group.Reader.Revision)
                await ReserveBatchMemory(cancellationToken).ConfigureAwait(false);
            FeedItem? item = TryRead(ref position, batchBytes, maxRevisionBytes: long.MaxValue);
            if (item is null)
            {
                // The store was closed during the read. Wait if a snapshot is replacing it, or fail if the table was deleted.
                if ((await group.ReadBarrierAsync(cancellationToken).ConfigureAwait(false)).Failure == GroupFailure.Stopped)
                    throw new TableClosedException("The table was deleted, or the node is stopping.");
            }
            else if (item is FeedItem.Commands)
            {
                yield return item;
            }
            else if (item is not FeedItem.CaughtUp || !follow)
            {
                yield return item;
                yield break;
            }
            else if (!hasSentEnd || !await TryWaitForRevisionAsync(position.NextRevision, cancellationToken).ConfigureAwait(false))
            {
                hasSentEnd = true;
                yield return item;
            }
        }
    }

    /// <summary>
    /// Reads the feed's next item without waiting for new revisions, and advances the position past any changes that it returns. The caller
    /// must first validate the starting position with <see cref="ValidatePosition"/>.
    /// </summary>
    /// <param name="maxBytes">The approximate maximum size of the changes to read, in bytes.</param>
    /// <param name="maxRevisionBytes">If the next revision is larger, it is not decoded, and the follower needs a snapshot.</param>
    /// <returns>The item, or null if the table's store was closed during the read.</returns>
    public FeedItem? TryRead(ref FeedPosition position, int maxBytes, long maxRevisionBytes)
    {
        IChangeReader source = group.Reader.OpenChanges(position.NextRevision, ChangeParts.ChangesAndOrigin);
        ChangelogRead read;
        try
        {
            read = source.Read(maxBytes);
        }
        catch (TableClosedException)
        {
            return null;
        }

        if (read is not ChangelogRead.Records { Items: var records })
        {
            if (read is ChangelogRead.Compacted)
                return new FeedItem.UseSnapshot { BytesBehind = source.UnreadBytes };
            return new FeedItem.CaughtUp();
        }

        // A follower that sends no incarnation runs Go Regatta. It cannot apply a record that skips revisions (a history break or a staged
        // release), so it needs a snapshot instead.
        if (position.Incarnation is null && records.Any(static record => ChangeCodec.ReadPreviousRevision(record.Record.Span) is not null))
            return new FeedItem.UseSnapshot { BytesBehind = source.UnreadBytes };
        // Check by hash that these records continue the follower's history. This is needed on every read, because a snapshot with a
        // different history can replace our table at any time.
        if (ChainHashBefore(position) is { } before && !ChangeCodec.ContinuesChain(before, records[0].Revision, records[0].Record))
        {
            // A follower without any revision gets this for a table that began as a copy, and then needs all of it.
            return new FeedItem.Diverged(incarnation) { BytesBehind = position.NextRevision == 1 ? source.UnreadBytes : 0 };
        }

        if (records[0].Record.Length > maxRevisionBytes)
            return new FeedItem.UseSnapshot { BytesBehind = source.UnreadBytes + records[0].Record.Length };
        StoredChange last = records[^1];
        position = position with { NextRevision = last.Revision + 1, Chain = ChangeCodec.ReadChainHash(last.Record) };
        return new FeedItem.Commands(ImmutableArray.CreateRange(records, CommandOf)) { BytesBehind = source.UnreadBytes };
    }

    /// <summary>
    /// Checks whether a follower can continue from the given position, without reading any changes. Returns null if it can. Otherwise
    /// returns an item that tells the follower that it has diverged, is ahead, or needs a snapshot.
    /// </summary>
    public FeedItem? ValidatePosition(FeedPosition position)
    {
        if (position.Incarnation is { } followerIncarnation && followerIncarnation != incarnation)
            return new FeedItem.Diverged(incarnation);
        long revision = group.Reader.Revision;
        if (position.NextRevision - 1 > revision)
            return new FeedItem.LeaderBehind();
        // A Go Regatta follower cannot detect a diverged history. If it has not reached the latest history break, its data might differ
        // from ours, so it needs a snapshot.
        if (position.Incarnation is null && position.NextRevision <= group.Reader.Break.Revision)
            return new FeedItem.UseSnapshot();
        // Compare the follower's history hash with ours now, instead of when the next record is read. If the follower is already at the
        // newest revision, there might be no next record for a long time.
        bool isDivergent = ChainHashBefore(position) is { } chain && position.NextRevision > 1
            && group.Reader.ReadChainHash(position.NextRevision - 1) is { Found: true } local && local.Chain != chain;
        return isDivergent ? new FeedItem.Diverged(incarnation) : null;
    }

    private static RevisionedCommand CommandOf(StoredChange record) =>
        new(record.Revision, ChangeCodec.Read(record.Record).ToCommand() with { Origin = ChangeCodec.ReadOrigin(record.Record) });

    private async Task<bool> TryWaitForRevisionAsync(long revision, CancellationToken cancellationToken)
    {
        using CancellationTokenSource limit = new(IdleHeartbeatInterval, time);
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(limit.Token, cancellationToken);
        try
        {
            await group.WaitForRevisionAsync(revision, linked.Token).ConfigureAwait(false);
            return true;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }

    private ChainHash? ChainHashBefore(FeedPosition position)
    {
        if (position.Incarnation is null)
            return null;
        if (position.NextRevision == 1)
            return ChainHash.Seed(incarnation);
        return position.Chain;
    }
}
