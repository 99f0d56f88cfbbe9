using Google.Protobuf;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;

namespace Regatta.Server.Kv.Conditional;

/// <summary>
/// Serves long polls: reads that wait until the result differs from the one that the client already has. A long poll keeps no table data in
/// memory while it waits. It waits by opening a watch, so the limits on watches apply, and it ends if the client loses access. Thread-safe.
/// </summary>
internal sealed class LongPollReads(ReadPipeline reads, WatchHub watches, TimeProvider time)
{
    /// <summary>On timeout, returns the current result.</summary>
    /// <param name="isUnchanged">Returns true if the client already has the given result.</param>
    /// <param name="maxWait">The maximum time to wait. The wait ends early if the table is replaced.</param>
    public async Task<ReadResult> ReadAsync(
        Call call, ByteString table, Query.Paged query, FreshnessRequirement requirement, Func<ReadResult, bool> isUnchanged,
        TimeSpan maxWait, CancellationToken cancellationToken)
    {
        using CancellationTokenSource timeout = new(maxWait, time);
        call.IsLongPoll = true;
        bool mayWait = true;
        while (true)
        {
            ReadResult read = await reads.ExecuteAsync(call, table, query, requirement);
            if (!mayWait || !isUnchanged(read))
                return read;
            if (read.Page!.More)
                throw ServerError.Invalid(
                    "cannot wait for changes, because the matching keys do not fit on one page; "
                    + "raise the 'limit' parameter, narrow the prefix, or use a watch").ToException();

            WatchStart start = new(read.Header.Revision + 1, EventsToSkip: 0, Chain: null);
            WatchCommand.Create watch =
                new(Id: 1, table, new WatchSubscription(query.Range.Keys, WithPrevious: false), start, WantsProgress: false);
            using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, timeout.Token);
            FirstEventWatchClient client = new(watch, cancellation);
            try
            {
                await watches.RunAsync(call, client, cancellation.Token);
            }
            catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
            {
                mayWait = client.HasChanged;
            }
        }
    }

    /// <summary>A watch client that opens one watch, and cancels the stream when the first event arrives or the watch ends.</summary>
    private sealed class FirstEventWatchClient(WatchCommand.Create watch, CancellationTokenSource cancellation) : IWatchConnection
    {
        private WatchCommand? _pendingCommand = watch;

        public bool HasChanged { get; private set; }

        public ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken) =>
            new(Interlocked.Exchange(ref _pendingCommand, null));

        public async Task SendAsync(WatchMessage message, CancellationToken cancellationToken)
        {
            if (message is WatchMessage.Created)
                return;
            // Only these errors fail the call. If the watch ends for another reason, the caller reads again and reports that result.
            if (message is WatchMessage.Ended { Error: { GeneralKind: ErrorKind.ResourceExhausted or ErrorKind.DataLoss } error })
                throw error.ToException();
            HasChanged = message is WatchMessage.Changes;
            await cancellation.CancelAsync();
            cancellationToken.ThrowIfCancellationRequested();
        }
    }
}
