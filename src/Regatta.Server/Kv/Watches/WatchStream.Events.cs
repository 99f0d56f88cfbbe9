using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

// Reads the events of a watch, reserves memory for them, and sends them.
internal sealed partial class WatchStream
{
    private async ValueTask WriteNextAsync(OpenWatch watch, CancellationToken cancellationToken)
    {
        if (watch.Watch.IsCatchingUp)
            await hub.CatchUp.WaitForTurn(cancellationToken);
        // Events from the small in-memory queue need no reservation.
        if (!watch.Watch.ReadsFromQueue)
            await _replyMemory.ReserveForReadAsync(cancellationToken);
        try
        {
            // Finish a large revision before turning to another watch, because only one can be covered by the reservation.
            WatchMessage? message;
            do
            {
                message = await ReadNextAsync(watch, cancellationToken);
                if (message is not null)
                    await client.SendAsync(message, cancellationToken);
                else
                    // Yield the thread, because the watch might scan a long stretch of the changelog without finding a matching event.
                    await Task.Yield();
            }
            while (message is not null && watch.Watch.RetainedBytes > 0 && watch.AccessError is null && IsOpen(watch));
        }
        finally
        {
            _replyMemory.TrimReservation(0);
        }
    }

    private async ValueTask<WatchMessage?> ReadNextAsync(OpenWatch watch, CancellationToken cancellationToken)
    {
        while (true)
        {
            SemaphoreSlim? readSlots = watch.Watch.ReadsFromQueue && !watch.Request.Keys.WithPrevious ? null : hub.ChangelogReadSlots;
            if (readSlots is not null)
                await readSlots.WaitAsync(cancellationToken);
            long neededBytes;
            try
            {
                neededBytes = TakeNext(watch, out WatchMessage? message);
                if (neededBytes == 0)
                    return message;
            }
            finally
            {
                readSlots?.Release();
            }

            await _replyMemory.ReserveAsync(neededBytes, cancellationToken);
        }
    }

    /// <summary>Reads the next message of a watch and reserves memory for it until the client has received it.</summary>
    /// <returns>
    /// 0 on success. If there is not enough memory, returns the bytes needed and discards the message, which the next call reads again.
    /// </returns>
    private long TakeNext(OpenWatch watch, out WatchMessage? message)
    {
        WatchProgressBarrier? barrier = _pendingProgress?.Barrier;
        long retainedBytes = watch.Watch.RetainedBytes;
        WatchItem? item = watch.Next(barrier?.Header.Revision);
        if (item is WatchItem.Progress progress && progress.Revision >= barrier?.Header.Revision)
        {
            barrier.MarkCaughtUp(watch);
            item = null;
        }

        // Its position is a revision that this node lacks, and an earlier one would take the client back.
        if (item is WatchItem.Progress && watch.IsWaitingForStart)
            item = null;

        message = item is null ? null : ToMessage(watch, item);
        retainedBytes = Math.Min(Math.Max(retainedBytes, watch.Watch.RetainedBytes), _replyMemory.MaxReplyBytes);
        long bytes = item is WatchItem.Events batch ? Math.Max(ReservationBytes(batch), retainedBytes) : 0;
        _replyMemory.TrimReservation(bytes);
        if (item is not WatchItem.Events events || bytes == 0 || _replyMemory.TryReserve(bytes))
            return 0;
        message = null;
        lock (_gate)
        {
            // The client may have cancelled the watch meanwhile.
            if (!IsOpen(watch))
                return 0;
            watch.Rewind(events);
        }

        return bytes;
    }

    private WatchMessage ToMessage(OpenWatch watch, WatchItem item)
    {
        switch (item)
        {
            case WatchItem.Events events:
                watch.LastSentRevision = events.Items[^1].Revision;
                return ToChangesMessage(watch, events);
            case WatchItem.Progress progress:
                return new WatchMessage.Changes(
                    watch.Id, watch.Table.Header(progress.Revision), [], HasMore: false, watch.IncludesChainHash ? progress.Chain : null)
                { StalenessMs = hub.StalenessMs(watch) };
            case WatchItem.Ended { Reason: var end }:
                // Close only this instance. The client might have cancelled it meanwhile and reused its id for a new watch.
                Close(watch.Id, byServer: true, watch);
                return hub.CreateEndMessage(watch, end);
            default:
                throw new InvalidOperationException($"Unexpected watch item {item.GetType().Name}.");
        }
    }

    private static WatchMessage.Changes ToChangesMessage(OpenWatch watch, WatchItem.Events events)
    {
        ChainHash? chain = watch.IncludesChainHash ? events.Chain : null;
        return new(watch.Id, watch.Table.Header(events.Revision), events.Items, HasMore: !events.IsRevisionComplete, chain)
        {
            EncodingCache = events.EncodingCache,
        };
    }

    /// <summary>Returns the bytes to reserve for a message with these events, or 0 if it is too small to need a reservation.</summary>
    private static long ReservationBytes(WatchItem.Events events)
    {
        long bytes = 0;
        foreach (ref readonly WatchEvent change in events.Items.AsSpan())
            bytes += EventOverheadBytes + change.Key.Length + change.Value.Length
                + (change.Previous is { } old ? old.Key.Length + old.Value.Length : 0);
        return bytes > IReplyMemoryBudget.MaxUnreservedBytes ? bytes : 0;
    }
}
