using System.Threading.Channels;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Serves one client's stream, which can carry many watches. One loop reads the client's requests, another one sends one message at a time
/// from any watch that has changes. Changes that the client has not received yet stay in the table's changelog and are not buffered.
/// </summary>
internal sealed partial class WatchStream(
    WatchHub hub, Call call, IWatchClient client, Signal rulesChanged, Signal placementChanged, Signal ringsChanged, TimeProvider time)
    : IDisposable
{
    // The maximum number of replies that can wait to be sent. At this limit, the stream stops reading the client's requests.
    private const int MostAnswers = 16;

    // An upper bound on the bytes that any API's encoding adds to an event's keys and values.
    private const int EventOverhead = 112;

    private readonly IReplyMemory _memory = call.Memory;
    private readonly Lock _gate = new();
    private readonly Dictionary<long, OpenWatch> _open = [];
    private readonly SemaphoreSlim _answers = new(MostAnswers);

    // An unbounded channel is safe here. Each watch is queued at most once, plus once for each ring change, and at most MostAnswers replies
    // are queued.
    private readonly Channel<Work> _work = Channel.CreateUnbounded<Work>(new UnboundedChannelOptions { SingleReader = true });

    /// <summary>
    /// The pending progress request for the whole stream, and the task to complete once it is answered. Null if there is none.
    /// </summary>
    private (ProgressBarrier Barrier, TaskCompletionSource Answered)? _progress;

    public async Task RunAsync(TimeSpan progressInterval, CancellationToken cancellationToken)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        using ITimer progress = time.CreateTimer(_ => AskForProgress(), null, progressInterval, progressInterval);
        Task reading = ReadAsync(ending.Token);
        Task revoking = OnEachChangeAsync(rulesChanged, Reauthorize, ending.Token);
        Task excluding = OnEachChangeAsync(placementChanged, Reauthorize, ending.Token);
        Task moving = OnEachChangeAsync(ringsChanged, static watch => watch.Wake(), ending.Token);
        try
        {
            await WriteAsync(reading, ending.Token);
        }
        finally
        {
            await ending.CancelAsync();
            await reading.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await Task.WhenAll(revoking, excluding, moving).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            CloseAll(byServer: cancellationToken.IsCancellationRequested && !call.Cancellation.IsCancellationRequested);
        }
    }

    /// <summary>Call this after <see cref="RunAsync"/> has ended.</summary>
    public void Dispose() => _answers.Dispose();

    private async Task ReadAsync(CancellationToken cancellationToken)
    {
        while (await client.ReceiveAsync(cancellationToken) is { } request)
        {
            switch (request)
            {
                case WatchCommand.Create create:
                    await CreateAsync(create, cancellationToken);
                    break;
                case WatchCommand.Refuse refused:
                    await AnswerAsync(new WatchMessage.Ended(request.Id, refused.Error), cancellationToken);
                    break;
                case WatchCommand.Cancel when Close(request.Id, byServer: false):
                    ServerError cancelled = new(ErrorKind.Cancelled, "the client has cancelled the watch");
                    await AnswerAsync(new WatchMessage.Ended(request.Id, cancelled), cancellationToken);
                    break;
                case WatchCommand.Progress when TryAskForProgress(request.Id):
                    break;
                case WatchCommand.StreamProgress:
                    // Read no further requests until the progress request is answered. A watch created in the meantime might not have
                    // reached the reported revision.
                    TaskCompletionSource answered = new(TaskCreationOptions.RunContinuationsAsynchronously);
                    _work.Writer.TryWrite(new Work(null, null, answered));
                    await answered.Task.WaitAsync(cancellationToken);
                    break;
                default:
                    ServerError unknown = ServerError.NotFound(
                        $"there is no watch with id {request.Id} on this stream; it has already ended, or was never created");
                    await AnswerAsync(new WatchMessage.Ended(request.Id, unknown), cancellationToken);
                    break;
            }
        }

        _work.Writer.TryWrite(new Work(null, null, EndsRequests: true));
    }

    /// <summary>Calls <c>visit</c> for every started watch each time the signal is raised. Runs until cancelled.</summary>
    private async Task OnEachChangeAsync(Signal signal, Action<OpenWatch> visit, CancellationToken cancellationToken)
    {
        while (true)
        {
            Task changed = signal.Next;
            OpenWatch[] begun;
            lock (_gate)
                begun = [.. _open.Values.Where(static watch => watch.HasBegun)];
            foreach (OpenWatch watch in begun)
                visit(watch);
            await changed.WaitAsync(cancellationToken);
        }
    }

    /// <summary>
    /// Checks a watch against the current access rules. If the client has lost access, the watch sends no more events and ends with an
    /// error.
    /// </summary>
    private void Reauthorize(OpenWatch watch)
    {
        hub.Reauthorize(call, watch);
        if (watch.Forbidden is not null)
            _work.Writer.TryWrite(new Work(watch, null));
    }

    private async Task CreateAsync(WatchCommand.Create request, CancellationToken cancellationToken)
    {
        OpenWatch watch;
        try
        {
            watch = Find(request.Id) is null
                ? hub.Open(call, request, ready => _work.Writer.TryWrite(new Work(ready, null)))
                : throw new ServerException(
                    ErrorKind.AlreadyExists,
                    $"watch {request.Id} already exists on this stream; use another id, or cancel that watch first");
        }
        catch (ServerException e)
        {
            await AnswerAsync(new WatchMessage.Ended(request.Id, e.Error), cancellationToken);
            return;
        }

        lock (_gate)
            _open.Add(watch.Id, watch);
        ReplyHeader before = watch.Table.Header(watch.Start.Revision - 1);
        await AnswerAsync(
            new WatchMessage.Created(watch.Id, before, watch.Table.Incarnation, watch.HasHashes ? watch.Start.Chain : null),
            cancellationToken);
        // OnEachChangeAsync skips this watch until HasBegun is set. Check access again after setting it, in case the rules have changed
        // since the watch was opened.
        watch.HasBegun = true;
        Reauthorize(watch);
        watch.Watch.Start();
    }

    private async Task AnswerAsync(WatchMessage answer, CancellationToken cancellationToken)
    {
        await _answers.WaitAsync(cancellationToken);
        _work.Writer.TryWrite(new Work(null, answer));
    }

    /// <summary>
    /// Sends messages until cancelled, until reading requests fails, or until the client has finished sending and no watch is left.
    /// </summary>
    private async Task WriteAsync(Task reading, CancellationToken cancellationToken)
    {
        _ = reading.ContinueWith(
            task => _work.Writer.TryComplete(task.Exception?.InnerException), CancellationToken.None,
            TaskContinuationOptions.NotOnRanToCompletion, TaskScheduler.Default);
        bool hasAllRequests = false;
        await foreach (Work work in _work.Reader.ReadAllAsync(cancellationToken))
        {
            if (work.Answer is { } answer)
            {
                await client.SendAsync(answer, cancellationToken);
                _answers.Release();
            }
            else if (work.Watch is { Forbidden: { } forbidden } refused)
            {
                if (Close(refused.Id, byServer: true, refused))
                    await client.SendAsync(new WatchMessage.Ended(refused.Id, forbidden), cancellationToken);
            }
            else if (work.Watch is { } watch && IsOpen(watch))
            {
                await WriteNextAsync(watch, cancellationToken);
            }
            else if (work.Progress is { } answered)
            {
                BeginProgress(answered);
            }

            if (_progress is not null)
                await ContinueProgressAsync(work.Watch, cancellationToken);
            // End the stream once the client has finished sending and no watch is left. Some clients, such as Patroni 3, ignore the message
            // that ends a watch and notice only the end of the stream.
            hasAllRequests |= work.EndsRequests;
            if (hasAllRequests && !HasWatches())
                return;
        }

        // We get here only if the task that reads requests has failed. Await it to rethrow its exception.
        await reading;
    }

    private void BeginProgress(TaskCompletionSource answered)
    {
        OpenWatch[] watches;
        lock (_gate)
            watches = [.. _open.Values];
        // A progress notification reports one revision for all watches, so they must all read from the same table. If some have yet to
        // switch to a ring's copy of the table, wake them, and requeue the progress request behind them.
        if (watches.Where(static watch => watch.IsLeaving).ToList() is [_, ..] leaving)
        {
            leaving.ForEach(static watch => watch.Wake());
            _work.Writer.TryWrite(new Work(null, null, answered));
            return;
        }

        if (ProgressBarrier.Begin(watches) is { } barrier)
            _progress = (barrier, answered);
        else
            answered.SetResult();
    }

    /// <summary>Sends the pending progress notification if all watches have reached its revision.</summary>
    /// <param name="last">The watch that the sending loop has just processed, if any.</param>
    private async Task ContinueProgressAsync(OpenWatch? last, CancellationToken cancellationToken)
    {
        (ProgressBarrier barrier, TaskCompletionSource answered) = _progress!.Value;
        if (last is not null && !IsOpen(last))
            barrier.Arrive(last);
        if (!barrier.IsReached)
            return;
        await client.SendAsync(new WatchMessage.StreamProgress(barrier.Header), cancellationToken);
        _progress = null;
        barrier.Release();
        answered.SetResult();
    }

    private OpenWatch? Find(long id)
    {
        lock (_gate)
            return _open.GetValueOrDefault(id);
    }

    private bool HasWatches()
    {
        lock (_gate)
            return _open.Count > 0;
    }

    private bool IsOpen(OpenWatch watch) => Find(watch.Id) == watch;

    /// <summary>Closes the watch with the given id, and returns whether a watch was closed.</summary>
    /// <param name="only">If not null, the watch that the caller means to close. Another watch with the same id is left open.</param>
    private bool Close(long id, bool byServer, OpenWatch? only = null)
    {
        OpenWatch? watch;
        lock (_gate)
        {
            if (!_open.TryGetValue(id, out watch) || (only ?? watch) != watch)
                return false;
            _open.Remove(id);
        }

        hub.Close(call, watch, byServer);
        return true;
    }

    private void CloseAll(bool byServer)
    {
        long[] ids;
        lock (_gate)
            ids = [.. _open.Keys];
        foreach (long id in ids)
            Close(id, byServer);
    }

    private void AskForProgress()
    {
        lock (_gate)
        {
            foreach (OpenWatch watch in _open.Values.Where(static watch => watch.HasBegun && watch.Request.WantsProgress))
                watch.AskForProgress();
        }
    }

    private bool TryAskForProgress(long id)
    {
        lock (_gate)
        {
            OpenWatch? watch = Find(id);
            watch?.AskForProgress();
            return watch is not null;
        }
    }

    /// <summary>
    /// A work item for the loop that writes to the stream: a watch that has events to send, a reply to a client's request, or a progress
    /// request.
    /// </summary>
    /// <param name="EndsRequests">True if the client has finished sending requests. All replies are queued before this item.</param>
    private readonly record struct Work(
        OpenWatch? Watch, WatchMessage? Answer, TaskCompletionSource? Progress = null, bool EndsRequests = false);
}
