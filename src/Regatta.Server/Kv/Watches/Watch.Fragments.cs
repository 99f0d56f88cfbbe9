using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;
using Regatta.Storage;

namespace Regatta.Server.Kv.Watches;

// Cuts events into messages, and adds the previous values that the client has asked for.
internal sealed partial class Watch
{
    // Events are split into messages of this size, because one revision can exceed what a client accepts in a message.
    private const int MaxMessageBytes = 1 << 20;

    // The size limit for a message whose events include previous values. These values can add a lot of data, so one changelog page might
    // need several messages.
    private const int MaxBytesWithPrevious = 256 << 10;

    /// <summary>Returns as many events as fit into one message, and keeps the rest for the next call.</summary>
    private WatchItem NextFragment(WatchItem.Events events, long maxRevision)
    {
        try
        {
            ImmutableArray<WatchEvent> eligible =
                events.Revision <= maxRevision ? events.Items : [.. events.Items.TakeWhile(change => change.Revision <= maxRevision)];
            ImmutableArray<WatchEvent> fragment =
                _previousValueReader is null ? TakeFitting(eligible) : WithPrevious(eligible, _previousValueReader);
            // The previous values were read later than the events. Check that a snapshot with a different history has not replaced the
            // table in between.
            WatchedRevision last = fragment[^1].RevisionInfo;
            switch (_previousValueReader is null ? true : _tableWatches.IsInHistory(last.Number, last.Chain))
            {
                case false:
                    return EndWith(new WatchEndReason.Replaced());
                case null:
                    fragment =
                        [.. fragment.Select(static change => change with { Previous = PreviousValueReader.CompactedPlaceholder(change) })];
                    break;
            }

            // More items might be waiting after this message, so schedule another call to Next.
            Schedule();
            if (fragment.Length == events.Items.Length)
            {
                _leftoverEvents = null;
                _previousValueReader?.ClearCache();
                return events.With(fragment);
            }

            _leftoverEvents = events.With(events.Items[fragment.Length..]);
            bool isComplete = _leftoverEvents.Items[0].Revision > last.Number;
            return new WatchItem.Events(fragment, last.Number, isComplete, isComplete ? last.Chain : last.PreviousChain);
        }
        catch (TableClosedException)
        {
            return EndWith(new WatchEndReason.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return EndWith(new WatchEndReason.Failed(e));
        }
    }

    private static ImmutableArray<WatchEvent> TakeFitting(ImmutableArray<WatchEvent> events)
    {
        long bytes = events[0].MemoryBytes;
        int count = 1;
        while (count < events.Length && (bytes += events[count].MemoryBytes) <= MaxMessageBytes)
            count++;
        return events[..count];
    }

    /// <summary>
    /// Adds previous values to as many events as fit into one message. Also limits the bytes read from the changelog, so that other watches
    /// of the stream get their turn.
    /// </summary>
    private static ImmutableArray<WatchEvent> WithPrevious(ImmutableArray<WatchEvent> events, PreviousValueReader previous)
    {
        ImmutableArray<WatchEvent>.Builder fragment = ImmutableArray.CreateBuilder<WatchEvent>(events.Length);
        long bytes = 0;
        long bytesReadBefore = previous.BytesRead;
        foreach (WatchEvent change in events)
        {
            WatchEvent full = change with { Previous = previous.Find(change) };
            bytes += full.MemoryBytes + (full.Previous?.Value.Length ?? 0);
            if (fragment.Count > 0 && Math.Max(bytes, previous.BytesRead - bytesReadBefore) > MaxBytesWithPrevious)
                break;
            fragment.Add(full);
        }

        return fragment.DrainToImmutable();
    }
}
