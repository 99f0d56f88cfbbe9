using Regatta.Server.Calls;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

// Reads the events of a watch, reserves memory for them, and sends them.
internal sealed partial class WatchStream
{
    private async ValueTask WriteNextAsync(OpenWatch watch, CancellationToken cancellationToken)
    {
        // Reserve memory only if the watch will read from the changelog. Otherwise (IsFed), its events come from a small in-memory queue.
        if (!watch.Watch.IsFed)
            await _memory.TakeToReadAsync(cancellationToken);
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
            while (message is not null && watch.Watch.RetainedBytes > 0 && watch.Forbidden is null && IsOpen(watch));
        }
        finally
        {
            _memory.TrimReply(0);
        }
    }

    private async ValueTask<WatchMessage?> ReadNextAsync(OpenWatch watch, CancellationToken cancellationToken)
    {
        while (true)
        {
            SemaphoreSlim? reads = watch.Watch.IsFed && !watch.Request.Keys.WithPrevious ? null : hub.Reads;
            if (reads is not null)
                await reads.WaitAsync(cancellationToken);
            long lacking;
            try
            {
                lacking = TakeNext(watch, out WatchMessage? message);
                if (lacking == 0)
                    return message;
            }
            finally
            {
                reads?.Release();
            }

            await _memory.TakeReplyAsync(lacking, cancellationToken);
        }
    }

    /// <summary>Reads the next message of a watch and reserves memory for it until the client has received it.</summary>
    /// <returns>
    /// 0 on success. If there is not enough memory, returns the bytes needed and discards the message, which the next call reads again.
    /// </returns>
    private long TakeNext(OpenWatch watch, out WatchMessage? message)
    {
        ProgressBarrier? barrier = _progress?.Barrier;
        long retained = watch.Watch.RetainedBytes;
        WatchItem? item = watch.Next(barrier?.Header.Revision);
        if (item is WatchItem.Progress reached && reached.Revision >= barrier?.Header.Revision)
        {
            barrier.Arrive(watch);
            item = null;
        }

        message = item is null ? null : Message(watch, item);
        retained = Math.Min(Math.Max(retained, watch.Watch.RetainedBytes), _memory.MaxReplyBytes);
        long bytes = item is WatchItem.Events large ? Math.Max(LargeSize(large), retained) : 0;
        _memory.TrimReply(bytes);
        if (item is not WatchItem.Events events || bytes == 0 || _memory.TryTakeReply(bytes))
            return 0;
        message = null;
        lock (_gate)
        {
            // The client may have cancelled the watch meanwhile.
            if (!IsOpen(watch))
                return 0;
            watch.Repeat(events);
        }

        return bytes;
    }

    private WatchMessage Message(OpenWatch watch, WatchItem item)
    {
        switch (item)
        {
            case WatchItem.Events events:
                watch.LastSent = events.Items[^1].Revision;
                return Changes(watch, events);
            case WatchItem.Progress progress:
                return new WatchMessage.Changes(
                    watch.Id, watch.Table.Header(progress.Revision), [], More: false, watch.HasHashes ? progress.Chain : null)
                { StalenessMs = hub.StalenessMs(watch) };
            case WatchItem.Ended { End: var end }:
                // Close only this instance. The client might have cancelled it meanwhile and reused its id for a new watch.
                Close(watch.Id, byServer: true, watch);
                return hub.Ended(watch, end);
            default:
                throw new InvalidOperationException($"Unexpected watch item {item.GetType().Name}.");
        }
    }

    private static WatchMessage.Changes Changes(OpenWatch watch, WatchItem.Events events) =>
        new(watch.Id, watch.Table.Header(events.Revision), events.Items, More: !events.IsComplete, watch.HasHashes ? events.Chain : null)
        {
            Encodings = events.Encodings,
        };

    /// <summary>Returns the bytes to reserve for a message with these events, or 0 if it is too small to need a reservation.</summary>
    private static long LargeSize(WatchItem.Events events)
    {
        long bytes = 0;
        foreach (ref readonly WatchEvent change in events.Items.AsSpan())
            bytes += EventOverhead + change.Key.Length + change.Value.Length
                + (change.Previous is { } old ? old.Key.Length + old.Value.Length : 0);
        return bytes > IReplyMemory.Small ? bytes : 0;
    }
}
