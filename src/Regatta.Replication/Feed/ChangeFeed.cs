using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Replication.Feed;

/// <summary>
/// Streams a table's changes to a follower site, starting at a given revision. Holds only a position and one batch, so a slow follower
/// delays no one. If the follower's next revision was compacted, the feed tells it to fetch a snapshot.
/// </summary>
/// <remarks>Call after a read barrier (Raft's ReadIndex): otherwise a lagging node would report that the follower is ahead.</remarks>
/// <param name="incarnation">The table's incarnation (its identity, which changes when it is deleted and created again).</param>
/// <param name="batchBytes">
/// Approximate bytes of changes in one <see cref="FeedItem.Commands"/>; a larger single revision is sent alone.
/// </param>
public sealed class ChangeFeed(ITableGroup group, Incarnation incarnation, int batchBytes, TimeProvider time)
{
    /// <summary>How often an idle follower gets an <see cref="FeedItem.End"/>.</summary>
    public static readonly TimeSpan IdleInterval = TimeSpan.FromSeconds(1);

    /// <summary>Reads until an item ends the feed, or without end if <paramref name="follow"/> is set.</summary>
    /// <param name="follow">Wait for further revisions at the end of the changelog.</param>
    /// <exception cref="ObjectDisposedException">The table was deleted, or the node stops.</exception>
    /// <exception cref="OperationCanceledException">Cancelled.</exception>
    public async IAsyncEnumerable<FeedItem> ReadAsync(
        FeedPosition position, bool follow, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(position.Next, 1, nameof(position));
        if (Refusal(position) is { } refusal)
        {
            yield return refusal;
            yield break;
        }

        long next = position.Next;
        ChainHash? chain = ChainBefore(position);
        Source? source = null;
        bool isTold = false;
        while (true)
        {
            cancellationToken.ThrowIfCancellationRequested();
            source ??= Source.Open(group, next);
            if (!source.TryRead(batchBytes, out ChangelogRead? read))
            {
                // The state was replaced by a snapshot, which this waits for; or the table was deleted.
                source = null;
                if ((await group.ReadBarrierAsync(cancellationToken).ConfigureAwait(false)).Failure == GroupFailure.Stopped)
                    throw new ObjectDisposedException($"group {group.GroupId}", "The table was deleted, or the node stops.");
                continue;
            }

            if (read is ChangelogRead.Records { Items: var records })
            {
                // Go Regatta knows neither history breaks nor releases.
                if (position.Incarnation is null
                    && records.Any(static record => record.Part == 0 && ChangeCodec.ReadPrevious(record.Record.Span) is not null))
                {
                    yield return new FeedItem.UseSnapshot { BytesBehind = source.BytesLeft };
                    yield break;
                }

                if (chain is { } before && !ChangeCodec.Continues(before, records[0].Revision, records[0].Record))
                {
                    yield return new FeedItem.Diverged(incarnation);
                    yield break;
                }

                // The state may be replaced by one of another history at any time.
                chain = position.Incarnation is null ? null : ChangeCodec.ReadChain(records.Last(static one => one.Part == 0).Record);
                next = records[^1].Revision + 1;
                yield return new FeedItem.Commands(Commands(records)) { BytesBehind = source.BytesLeft };
            }
            else if (read is ChangelogRead.Compacted)
            {
                yield return new FeedItem.UseSnapshot { BytesBehind = source.BytesLeft };
                yield break;
            }
            else if (!follow)
            {
                yield return new FeedItem.End();
                yield break;
            }
            else if (!isTold || !await WaitAsync(next, cancellationToken).ConfigureAwait(false))
            {
                isTold = true;
                yield return new FeedItem.End();
            }
        }
    }

    private static ImmutableArray<RevisedCommand> Commands(ImmutableArray<StoredChange> records)
    {
        ImmutableArray<RevisedCommand>.Builder commands = ImmutableArray.CreateBuilder<RevisedCommand>();
        foreach (StoredChange record in records)
        {
            if (record.Part == 0)
                commands.Add(new RevisedCommand(record.Revision, ChangeCodec.Read(record.Record).ToCommand()));
            else
                commands[^1] = new(record.Revision, commands[^1].Command with { Origin = ChangeCodec.ReadOrigin(record.Record) });
        }

        return commands.DrainToImmutable();
    }

    /// <returns>False: the revision was not written within the interval.</returns>
    private async Task<bool> WaitAsync(long revision, CancellationToken cancellationToken)
    {
        using CancellationTokenSource limit = new(IdleInterval, time);
        using CancellationTokenSource either = CancellationTokenSource.CreateLinkedTokenSource(limit.Token, cancellationToken);
        try
        {
            await group.WaitForRevisionAsync(revision, either.Token).ConfigureAwait(false);
            return true;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }

    /// <summary>Checks the position without reading the changelog.</summary>
    private FeedItem? Refusal(FeedPosition position)
    {
        if (position.Incarnation is { } known && known != incarnation)
            return new FeedItem.Diverged(incarnation);
        long revision = group.Reader.Revision;
        if (position.Next - 1 > revision)
            return new FeedItem.LeaderBehind();
        // Go Regatta compares no histories: the changes before a break may be those of another table than the one that it has.
        if (position.Incarnation is null && position.Next <= group.Reader.Break.Revision)
            return new FeedItem.UseSnapshot();
        // At the newest revision there may be no further record for a long time that would show the difference.
        bool isDivergent = ChainBefore(position) is { } chain && position.Next > 1
            && group.Reader.ReadChain(position.Next - 1) is { Found: true } ours && ours.Chain != chain;
        return isDivergent ? new FeedItem.Diverged(incarnation) : null;
    }

    private ChainHash? ChainBefore(FeedPosition position) =>
        position.Incarnation is null ? null : position.Next == 1 ? ChainHash.Seed(incarnation) : position.Chain;

    /// <summary>
    /// A changelog reader that reports a closed store instead of throwing. Must be reopened after a snapshot replaces the store.
    /// </summary>
    private sealed class Source(IChangeReader reader)
    {
        public static Source Open(ITableGroup group, long next) => new(group.Reader.OpenChanges(next, ChangeParts.Origin));

        public long BytesLeft => reader.BytesLeft;

        /// <returns>False: the store was closed.</returns>
        public bool TryRead(int maxBytes, [NotNullWhen(true)] out ChangelogRead? read)
        {
            try
            {
                read = reader.Read(maxBytes);
                return true;
            }
            catch (ObjectDisposedException)
            {
                read = null;
                return false;
            }
        }
    }
}
