using System.Threading.Channels;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Replication;
using Regatta.Storage;
using WatchEvent = Regatta.Replication.WatchEvent;

namespace Regatta.Node;

/// <summary>
/// A client's stream with its watches. One loop reads the client's requests, another one sends one message at a time from any watch that
/// has changes. Changes that the client has not received yet stay in the changelog and are not buffered.
/// </summary>
internal sealed class WatchStream(
    Watches watches, ServedTables tables, WatchAccess access, Limits limits, IServerStreamWriter<WatchResponse> replies, CallMemory memory, TimeProvider time) : IDisposable
{
    // Limits the unsent answers; when it is reached, no further requests are read.
    private const int MostAnswers = 16;

    private static readonly TimeSpan ProgressInterval = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private readonly Dictionary<long, OpenWatch> _open = [];
    private readonly SemaphoreSlim _answers = new(MostAnswers);

    /// <summary>The last events of any stream: watches of the same keys get them one after the other.</summary>
    private static volatile SharedMessage? _last;

    // Bounded in practice: each watch is in it at most once, and the number of answers is limited.
    private readonly Channel<Work> _work = Channel.CreateUnbounded<Work>(new UnboundedChannelOptions { SingleReader = true });

    public async Task RunAsync(IAsyncStreamReader<WatchRequest> requests, CancellationToken cancellationToken)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        using ITimer progress = time.CreateTimer(_ => AskForProgress(), null, ProgressInterval, ProgressInterval);
        Task reading = ReadAsync(requests, ending.Token);
        Task revoking = EndForbiddenAsync(ending.Token);
        try
        {
            await WriteAsync(reading, ending.Token);
        }
        finally
        {
            await ending.CancelAsync();
            await reading.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await revoking.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            CloseAll();
        }
    }

    /// <summary>Call this after <see cref="RunAsync"/> has ended.</summary>
    public void Dispose() => _answers.Dispose();

    /// <summary>Reads the client's requests. When the client ends its half of the stream, its watches continue.</summary>
    private async Task ReadAsync(IAsyncStreamReader<WatchRequest> requests, CancellationToken cancellationToken)
    {
        while (await HasNextAsync(requests, cancellationToken))
        {
            WatchRequest request = requests.Current;
            switch (request.RequestCase)
            {
                case WatchRequest.RequestOneofCase.Create:
                    await CreateAsync(request.Create, cancellationToken);
                    break;
                case WatchRequest.RequestOneofCase.Cancel:
                    await CancelAsync(request.Cancel, cancellationToken);
                    break;
                case WatchRequest.RequestOneofCase.Progress:
                    if (!TryAskForProgress(request.Progress))
                        await AnswerAsync(Ended(request.Progress, Unknown(request.Progress)), cancellationToken);
                    break;
                default:
                    throw WatchAdmission.NoRequest.ToException();
            }
        }
    }

    /// <summary>Ends watches that the rules no longer allow.</summary>
    private async Task EndForbiddenAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            Task changed = access.Changed;
            OpenWatch[] begun;
            lock (_gate)
                begun = [.. _open.Values.Where(static watch => watch.HasBegun)];
            foreach (OpenWatch watch in begun)
                Judge(watch);
            await changed.WaitAsync(cancellationToken);
        }
    }

    /// <summary>Applies the present rules. From now on the writer sends nothing of a forbidden watch but its end.</summary>
    private void Judge(OpenWatch watch)
    {
        watch.HasHashes = access.MayHash(watch.Table);
        watch.Forbidden = access.Objection(watch.Request);
        if (watch.Forbidden is not null)
            _work.Writer.TryWrite(new Work(watch, null));
    }

    private static async Task<bool> HasNextAsync(IAsyncStreamReader<WatchRequest> requests, CancellationToken cancellationToken)
    {
        try
        {
            return await requests.MoveNext(cancellationToken);
        }
        catch (IOException)
        {
            // The stream was reset; the call's token may be cancelled only later.
            throw new RpcException(new Status(StatusCode.Cancelled, "the client has left the stream"));
        }
    }

    private async Task CreateAsync(CreateWatch request, CancellationToken cancellationToken)
    {
        if (TryOpen(request, out OpenWatch? watch) is { } refusal)
        {
            await AnswerAsync(Ended(request.WatchId, refusal), cancellationToken);
            return;
        }

        watch!.HasHashes = access.MayHash(watch.Table);
        await AnswerAsync(
            new WatchResponse
            {
                Header = watch.Table.Header(watch.Start - 1),
                WatchId = request.WatchId,
                Created = true,
                HistoryId = ByteString.CopyFrom(watch.Table.Incarnation.History.ToByteArray(bigEndian: true)),
                Incarnation = (ulong)watch.Table.Incarnation.Number,
                ChainHash = watch.HasHashes ? watch.Before : ByteString.Empty,
            },
            cancellationToken);
        // Later changes of the rules are noticed by EndForbiddenAsync.
        watch.HasBegun = true;
        Judge(watch);
        watch.Watch.Start();
    }

    private Rejection? TryOpen(CreateWatch request, out OpenWatch? watch)
    {
        watch = null;
        if (WatchAdmission.Check(request, limits) is { } wrong)
            return wrong;
        if (access.Objection(request) is { } forbidden)
            return forbidden;
        if (Find(request.WatchId) is not null)
            return new Rejection(StatusCode.AlreadyExists, $"watch {request.WatchId} already exists on this stream; use another id, or cancel that watch first");
        ServedTable table;
        try
        {
            table = tables.Get(request.Table);
        }
        catch (RpcException e)
        {
            return new Rejection(e.StatusCode, e.Status.Detail);
        }

        if (WatchAdmission.CheckIncarnation(request, table) is { } otherIncarnation)
            return otherIncarnation;
        if (watches.Take() is { } full)
            return full;
        WatchedKeys keys = new(KeyRange.FromWire(request.Key.Memory, request.RangeEnd.Memory), request.PrevKv);
        long first = request.StartRevision > 0 ? (long)request.StartRevision : table.Group.Reader.Revision + 1;
        ByteString before = request.ChainHash.IsEmpty ? HashAt(table, first - 1) : request.ChainHash;
        WatchStart start = new(first, (long)request.SkipEvents, before.IsEmpty ? null : new ChainHash(Replies.HashOf(before)));
        watch = OpenWatch.Open(request, table, watches.Of(table), keys, start, ready => _work.Writer.TryWrite(new Work(ready, null)));
        lock (_gate)
            _open.Add(request.WatchId, watch);
        return null;
    }

    /// <summary>The chain hash at a revision; empty if it is not available.</summary>
    private static ByteString HashAt(ServedTable table, long revision)
    {
        try
        {
            ITableReader reader = table.Group.Reader;
            return revision > 0 && revision <= reader.Revision && reader.ReadChain(revision) is { Found: true, Chain: var chain } ? Replies.Hash(chain) : ByteString.Empty;
        }
        catch (Exception e) when (e is ObjectDisposedException or ArgumentOutOfRangeException or StorageException or InvalidDataException)
        {
            // The table was just replaced by a snapshot, or cannot be read; the watch will report that.
            return ByteString.Empty;
        }
    }

    private async Task CancelAsync(long id, CancellationToken cancellationToken)
    {
        Rejection why = Close(id) ? new Rejection(StatusCode.Cancelled, "the client has cancelled the watch") : Unknown(id);
        await AnswerAsync(Ended(id, why), cancellationToken);
    }

    private async Task AnswerAsync(WatchResponse answer, CancellationToken cancellationToken)
    {
        await _answers.WaitAsync(cancellationToken);
        _work.Writer.TryWrite(new Work(null, answer));
    }

    /// <summary>Sends messages until cancelled, or until reading requests fails.</summary>
    private async Task WriteAsync(Task reading, CancellationToken cancellationToken)
    {
        _ = reading.ContinueWith(
            task => _work.Writer.TryComplete(task.Exception?.InnerException), CancellationToken.None, TaskContinuationOptions.NotOnRanToCompletion, TaskScheduler.Default);
        await foreach (Work work in _work.Reader.ReadAllAsync(cancellationToken))
        {
            if (work.Answer is { } answer)
            {
                await replies.WriteAsync(answer, cancellationToken);
                _answers.Release();
            }
            else if (work.Watch is { Forbidden: { } forbidden } refused)
            {
                if (Close(refused.Id, refused))
                    await replies.WriteAsync(Ended(refused.Id, forbidden), cancellationToken);
            }
            else if (work.Watch is { } watch && IsOpen(watch))
            {
                await WriteNextAsync(watch, cancellationToken);
            }
        }

        // The loop only ends if reading requests has failed: throw its error.
        await reading;
    }

    private async ValueTask WriteNextAsync(OpenWatch watch, CancellationToken cancellationToken)
    {
        // Changes that were fed from memory are small.
        if (!watch.Watch.IsFed)
            await memory.TakeToReadAsync(cancellationToken);
        WatchResponse? message;
        while (TakeNext(watch, out message) is > 0 and var lacking)
            await memory.TakeReplyAsync(lacking, cancellationToken);
        try
        {
            if (message is not null)
                await replies.WriteAsync(message, cancellationToken);
            else
                // The watch may have read much of the changelog without a match, and will continue: yield the thread to others.
                await Task.Yield();
        }
        finally
        {
            memory.TrimReply(0);
        }
    }

    /// <summary>Reads the next message of a watch and reserves memory for it until the client has received it.</summary>
    /// <returns>0; or the size of a message that did not fit in the memory limit: it was dropped and will be read again.</returns>
    private long TakeNext(OpenWatch watch, out WatchResponse? message)
    {
        WatchItem? item = watch.Watch.Next();
        message = item is null ? null : Message(watch, item);
        long bytes = message is null ? 0 : CallMemory.LargeSize(message);
        memory.TrimReply(bytes);
        if (item is not WatchItem.Events events || bytes == 0 || memory.TryTakeReply(bytes))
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

    private WatchResponse Message(OpenWatch watch, WatchItem item)
    {
        switch (item)
        {
            case WatchItem.Events events:
                return _last is { } last && last.IsFor(watch, events) ? last.Message : (_last = new SharedMessage(watch, events, Message(watch, events))).Message;
            case WatchItem.Progress progress:
                return new WatchResponse { WatchId = watch.Id, Header = watch.Table.Header(progress.Revision), ChainHash = watch.HasHashes ? Replies.Hash(progress.Chain) : ByteString.Empty };
            case WatchItem.Ended { End: var end }:
                // The client may have cancelled the watch meanwhile and created another one with the same id.
                Close(watch.Id, watch);
                return Ended(watch, end);
            default:
                throw new InvalidOperationException($"{item.GetType().Name} is no message");
        }
    }

    private static WatchResponse Message(OpenWatch watch, WatchItem.Events events)
    {
        WatchResponse message = new()
        {
            WatchId = watch.Id,
            Header = watch.Table.Header(events.Revision),
            More = !events.IsComplete,
            ChainHash = watch.HasHashes ? Replies.Hash(events.Chain) : ByteString.Empty,
        };
        message.Events.AddRange(events.Items.Select(Event));
        return message;
    }

    private static Protocol.V1.WatchEvent Event(WatchEvent change) => new()
    {
        Type = change.IsDelete ? Protocol.V1.WatchEvent.Types.Type.Delete : Protocol.V1.WatchEvent.Types.Type.Put,
        Kv = new KeyValue
        {
            Key = Replies.Bytes(change.Key),
            Value = Replies.Bytes(change.Value),
            CreateRevision = change.CreateRevision,
            ModRevision = change.Revision,
            Version = change.Version,
            Lease = change.Lease,
        },
        PrevKv = change.Previous is { } previous ? Replies.Pair(previous) : null,
    };

    private WatchResponse Ended(OpenWatch watch, Replication.WatchEnd end)
    {
        Rejection why = end switch
        {
            Replication.WatchEnd.Compacted compacted => new Rejection(
                StatusCode.OutOfRange, $"the changes up to revision {compacted.Oldest - 1} were compacted; read the table, then watch from the revision after that read"),
            Replication.WatchEnd.OtherHistory => WatchAdmission.OtherHistory,
            Replication.WatchEnd.Failed failed => new Rejection(StatusCode.DataLoss, failed.Cause.Message),
            _ when Find(watch) => new Rejection(StatusCode.Unavailable, "the table was replaced by a snapshot on this node; start the watch again at the same revision"),
            _ => ErrorMessages.TableNotFound,
        };
        WatchResponse message = Ended(watch.Id, why);
        if (end is Replication.WatchEnd.Compacted { Oldest: var oldest })
            message.End.OldestRevision = (ulong)oldest;
        return message;
    }

    /// <summary>Whether the watch's table still exists.</summary>
    private bool Find(OpenWatch watch) => tables.Snapshot.Find(watch.Table.Name) is { } now && now.Incarnation == watch.Table.Incarnation;

    private static WatchResponse Ended(long id, Rejection why) => new() { WatchId = id, End = new Protocol.V1.WatchEnd { Code = (int)why.Code, Reason = why.Message } };

    private static Rejection Unknown(long id) => Rejection.NotFound($"no watch {id} is open on this stream");

    private OpenWatch? Find(long id)
    {
        lock (_gate)
            return _open.GetValueOrDefault(id);
    }

    private bool IsOpen(OpenWatch watch) => Find(watch.Id) == watch;

    /// <param name="only">Close the watch only if it is this one; null: any watch with the id.</param>
    private bool Close(long id, OpenWatch? only = null)
    {
        OpenWatch? watch;
        lock (_gate)
        {
            if (!_open.TryGetValue(id, out watch) || (only ?? watch) != watch)
                return false;
            _open.Remove(id);
        }

        watch.Watch.Close();
        watches.Leave();
        return true;
    }

    private void CloseAll()
    {
        long[] ids;
        lock (_gate)
            ids = [.. _open.Keys];
        foreach (long id in ids)
            Close(id);
    }

    private void AskForProgress()
    {
        lock (_gate)
        {
            foreach (OpenWatch watch in _open.Values.Where(static watch => watch.HasBegun && watch.WantsProgress))
                watch.Watch.AskForProgress();
        }
    }

    private bool TryAskForProgress(long id)
    {
        lock (_gate)
        {
            OpenWatch? watch = Find(id);
            watch?.Watch.AskForProgress();
            return watch is not null;
        }
    }

    /// <summary>A message that nobody changes.</summary>
    private sealed class SharedMessage(OpenWatch watch, WatchItem.Events events, WatchResponse message)
    {
        private readonly bool _hasHashes = watch.HasHashes;

        public WatchResponse Message => message;

        /// <summary>Events from memory are the same objects for all watches.</summary>
        public bool IsFor(OpenWatch other, WatchItem.Events ofOther) =>
            other.Id == watch.Id && other.Table == watch.Table && other.HasHashes == _hasHashes && ofOther.IsComplete == events.IsComplete && ofOther.Revision == events.Revision
            && ofOther.Items.AsSpan().SequenceEqual(events.Items.AsSpan());
    }

    /// <summary>A task of the writer: a watch with changes, or an answer to a request.</summary>
    private readonly record struct Work(OpenWatch? Watch, WatchResponse? Answer);
}
