using System.Collections.Immutable;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Events;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Operations.Admin;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Watch gRPC service for one table.</summary>
internal sealed class EtcdWatchService(
    EtcdTable table, WatchHub watches, TableMaintenance maintenance, LeaderPresence leaders, OpenStreams streams)
    : Protocol.Etcd.Watch.WatchBase
{
    public override async Task Watch(
        IAsyncStreamReader<WatchRequest> requestStream, IServerStreamWriter<WatchResponse> responseStream, ServerCallContext context)
    {
        GrpcCall call = GrpcCall.Of(context);
        // Called only for its side effects: it throws if the table does not exist, and advances an empty table to its first revision.
        await maintenance.HeaderAsync(call, table.Name);
        using EtcdWatchClient client = new(table, watches, requestStream, responseStream);
        await streams.RunAsync(
            context, token => leaders.WhileLedAsync(call, table.Name, led => watches.RunAsync(call, client, led), token));
    }
}

/// <summary>
/// Adapts one etcd Watch stream to the server's <c>WatchHub</c>: converts requests to watch commands, and events to etcd's responses. One
/// thread receives while another sends.
/// </summary>
internal sealed class EtcdWatchClient(
    EtcdTable table, WatchHub watches, IAsyncStreamReader<WatchRequest> requests, IServerStreamWriter<WatchResponse> answers)
    : IWatchClient, IDisposable
{
    /// <summary>The watch id in responses that refer to no watch, or to all watches of the stream.</summary>
    private const long NoId = -1;

    /// <summary>The approximate size of each fragment of a large revision, for watches that enable fragmentation.</summary>
    private const int FragmentBytes = 1 << 20;

    /// <summary>
    /// The size limit of a watch's event buffer, which collects the events of a revision until all have arrived. Only a large range delete
    /// produces enough events in one write to exceed the limit.
    /// </summary>
    private long MostBytes => watches.MostRevisionBytes;

    private ServerError TooLarge =>
        new(ErrorKind.ResourceExhausted,
            $"the watch cannot continue, because one revision has more than {MostBytes >> 20} MiB of events; "
                + "watch again and either set fragment, turn off prev_kv, or skip those events by starting after that revision");

    private static readonly ByteString Zero = ByteString.CopyFrom(0);

    private readonly System.Threading.Lock _gate = new();

    /// <summary>The open watches by inner id, which is the id that the <c>WatchHub</c> sees. Inner ids are never reused.</summary>
    private readonly Dictionary<long, OpenedWatch> _open = [];

    /// <summary>Maps the client's id of each open watch to its inner id, which the <c>WatchHub</c> uses.</summary>
    private readonly Dictionary<long, long> _innerIds = [];
    private long _lastInner;
    private long _nextId;

    // The total of the watches' Reserved.
    private long _reserved;

    private SemaphoreSlim Writing { get; } = new(1);

    public async ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken)
    {
        while (await requests.MoveNext(cancellationToken))
        {
            WatchResponse[] refusal = [];
            WatchCommand? command = requests.Current switch
            {
                { CreateRequest: { } create } => Create(create, out refusal),
                { CancelRequest: { } cancel } => Cancel(cancel.WatchId),
                { ProgressRequest: not null } => new WatchCommand.StreamProgress(),
                _ => null,
            };
            if (command is not null)
                return command;
            await SendAsync(refusal, cancellationToken);
        }

        return null;
    }

    public async Task SendAsync(WatchMessage message, CancellationToken cancellationToken)
    {
        if (message is WatchMessage.StreamProgress all)
        {
            await SendAsync(Progress(all.Header), cancellationToken);
            return;
        }

        OpenedWatch? watch;
        lock (_gate)
            watch = _open.GetValueOrDefault(message.Id);
        if (watch is null)
            return;
        // Fail the whole stream: on UNAVAILABLE, etcd's clients reconnect and resume their watches.
        if (message is WatchMessage.Ended { Error: { General: ErrorKind.Unavailable } lost })
            throw lost.ToException();
        if (message is WatchMessage.Changes { Encodings: { } shared } changes && watch.TakesAll)
        {
            ReadOnlyMemory<byte> events = shared.GetOrAdd(changes.Events, Encode);
            WatchResponse answer = new() { Header = table.Header(changes.Header), WatchId = watch.Id, EncodedEvents = events };
            await SendAsync([answer], cancellationToken);
            return;
        }

        // Send the responses as one batch, because no other message is allowed between the fragments of a revision.
        await SendAsync([.. Translate(message, watch)], cancellationToken);
        Reserve(watch, message is WatchMessage.Ended ? 0 : watch.BufferedBytes);
    }

    public void Dispose()
    {
        watches.Buffers.Resize(ref _reserved, 0);
        Writing.Dispose();
    }

    private void Reserve(OpenedWatch watch, long bytes)
    {
        watches.Buffers.Resize(ref _reserved, _reserved - watch.Reserved + bytes);
        watch.Reserved = bytes;
    }

    /// <summary>Validates a request to create a watch, and registers the watch with this stream.</summary>
    /// <param name="refusal">The responses to send if the watch is rejected; otherwise empty.</param>
    /// <returns>The command that starts the watch, or null if the watch is rejected.</returns>
    private WatchCommand.Create? Create(WatchCreateRequest request, out WatchResponse[] refusal)
    {
        ByteString key = request.Key.IsEmpty ? Zero : request.Key;
        lock (_gate)
        {
            long id = request.WatchId;
            bool isEmpty =
                request.RangeEnd.Length > 0 && request.RangeEnd != Zero && key.Span.SequenceCompareTo(request.RangeEnd.Span) >= 0;
            refusal = request.StartRevision < 0 ? [Refused(EtcdErrors.Compacted)]
                : isEmpty ? [Refused("mvcc: watcher range is empty")]
                : id != 0 && _innerIds.ContainsKey(id) ? [Refused("mvcc: duplicate watch ID provided on the WatchStream")]
                : [];
            if (refusal.Length > 0)
                return null;
            while (id == 0 && _innerIds.ContainsKey(_nextId))
                _nextId++;
            if (id == 0)
                id = _nextId++;
            long compacted = request.StartRevision > 0 ? watches.Position(table.Name).Compacted : 0;
            if (request.StartRevision > 0 && request.StartRevision < compacted)
            {
                refusal =
                [
                    new() { Header = Newest(), WatchId = id, Created = true },
                    new() { Header = Newest(), WatchId = id, Canceled = true, CompactRevision = compacted },
                ];
                return null;
            }

            _open.Add(++_lastInner, new OpenedWatch(id, request, compacted));
            _innerIds.Add(id, _lastInner);
            WatchedKeys keys = new(KeyRange.FromWire(key.Memory, request.RangeEnd.Memory), request.PrevKv);
            WatchStart start = new(request.StartRevision, Skip: 0, Chain: null);
            return new WatchCommand.Create(_lastInner, table.Name, keys, start, request.ProgressNotify)
            {
                WantsValues = !request.Filters.Contains(WatchCreateRequest.Types.FilterType.Noput),
            };
        }
    }

    private WatchResponse Refused(string reason) =>
        new() { Header = Newest(), WatchId = NoId, Created = true, Canceled = true, CancelReason = reason };

    private WatchCommand.Cancel? Cancel(long id)
    {
        lock (_gate)
            return _innerIds.TryGetValue(id, out long inner) ? new WatchCommand.Cancel(inner) : null;
    }

    /// <summary>Returns the buffered events of all watches, followed by a progress notification for the whole stream.</summary>
    private WatchResponse[] Progress(ReplyHeader reached)
    {
        lock (_gate)
            return [.. _open.Values.SelectMany(watch => Take(watch, reached, more: false)), Progress(reached, NoId)];
    }

    private WatchResponse Progress(ReplyHeader reached, long id) => new() { Header = table.Header(reached), WatchId = id };

    private IEnumerable<WatchResponse> Take(OpenedWatch watch, ReplyHeader header, bool more)
    {
        foreach (WatchResponse part in watch.Take(FragmentBytes, more))
        {
            part.Header = table.Header(header);
            yield return part;
        }
    }

    private static Event EventOf(in WatchEvent change, KeyValue? previous) => new()
    {
        Type = change.IsDelete ? Event.Types.EventType.Delete : Event.Types.EventType.Put,
        Kv = EtcdReplies.Pair(change.Record),
        PrevKv = previous,
    };

    /// <summary>
    /// Serializes a batch of events, so that several watches can send the same bytes. Such shared batches never include prev_kv.
    /// </summary>
    private static byte[] Encode(ImmutableArray<WatchEvent> events) =>
        new WatchResponse { Events = { events.Select(static change => EventOf(change, previous: null)) } }.ToByteArray();

    private IEnumerable<WatchResponse> Translate(WatchMessage message, OpenedWatch watch)
    {
        switch (message)
        {
            case WatchMessage.Created created:
                watch.IsCreated = true;
                // If the request has no start revision, the header must tell the client the revision after which the watch begins.
                ResponseHeader header = watch.StartRevision > 0 ? Newest() : table.Header(created.Header);
                yield return new WatchResponse { Header = header, WatchId = watch.Id, Created = true };
                break;
            case WatchMessage.Ended end:
                lock (_gate)
                {
                    _open.Remove(message.Id);
                    _innerIds.Remove(watch.Id);
                }

                yield return new WatchResponse
                {
                    Header = Newest(),
                    WatchId = watch.IsCreated ? watch.Id : NoId,
                    Created = !watch.IsCreated,
                    Canceled = true,
                    CompactRevision = end.Oldest,
                    CancelReason = end.Error.Kind != ErrorKind.Cancelled && end.Oldest == 0 ? EtcdErrors.ReasonOf(end.Error) : "",
                };
                break;
            case WatchMessage.Changes changes:
                if (!watch.Add(changes.Events, MostBytes))
                    throw TooLarge.ToException();
                // Keep buffering: all events of a revision go in one response, unless the client has enabled fragmentation.
                if (changes.More && !watch.WantsFragments)
                    break;
                foreach (WatchResponse part in Take(watch, changes.Header, changes.More))
                    yield return part;
                // Skip progress notifications while the watch's start revision is still in the future. They would report the start revision
                // minus one, which etcd clients would mistake for the table's current revision.
                if (changes.Events.IsEmpty && watch.WantsProgress && changes.Header.Revision <= Newest().Revision)
                    yield return Progress(changes.Header, watch.Id);
                break;
        }
    }

    private ResponseHeader Newest() => table.Header(watches.Position(table.Name).Newest);

    private async Task SendAsync(WatchResponse[] parts, CancellationToken cancellationToken)
    {
        if (parts.Length == 0)
            return;
        await Writing.WaitAsync(cancellationToken);
        try
        {
            foreach (WatchResponse part in parts)
                await answers.WriteAsync(part, cancellationToken);
        }
        finally
        {
            Writing.Release();
        }
    }

    /// <summary>One open watch of the stream: the client's id and options, and the events buffered for its next response.</summary>
    /// <param name="compacted">The table's compaction revision at the time the watch was created.</param>
    private sealed class OpenedWatch(long id, WatchCreateRequest request, long compacted)
    {
        // The objects of a buffered event.
        private const int EventBytes = 192;

        private readonly bool _wantsPuts = !request.Filters.Contains(WatchCreateRequest.Types.FilterType.Noput);
        private readonly bool _wantsDeletes = !request.Filters.Contains(WatchCreateRequest.Types.FilterType.Nodelete);
        private readonly List<Event> _events = [];
        private long _bytes;

        /// <summary>True if the last response was a fragment, and the client is still waiting for the rest of that revision.</summary>
        private bool _owesFragment;

        public long Id => id;

        // These are copied, because the request can have megabytes of filters or unknown fields.
        public bool WantsFragments { get; } = request.Fragment;

        public bool WantsProgress { get; } = request.ProgressNotify;

        public long StartRevision { get; } = request.StartRevision;

        public bool IsCreated { get; set; }

        public long BufferedBytes => _bytes + ((long)EventBytes * _events.Count);

        /// <summary>This watch's part of <see cref="WatchHub.Buffers"/>.</summary>
        public long Reserved { get; set; }

        /// <summary>Whether events can be sent unchanged: the watch has no filters, no fragments and no buffered events.</summary>
        public bool TakesAll => Reserved == 0 && _events.Count == 0 && _wantsPuts && _wantsDeletes && !WantsFragments;

        /// <summary>Buffers the events that pass the watch's filters.</summary>
        /// <returns>False if the buffer now exceeds the size limit.</returns>
        public bool Add(ImmutableArray<WatchEvent> events, long mostBytes)
        {
            foreach (WatchEvent change in events)
            {
                if (!(change.IsDelete ? _wantsDeletes : _wantsPuts))
                    continue;
                _events.Add(EventOf(change, Previous(change)));
                _bytes += _events[^1].CalculateSize();
            }

            return _bytes <= mostBytes;
        }

        /// <summary>Drains the buffered events into one response, or into several if the client has enabled fragmentation.</summary>
        /// <param name="more">True if more events of the last revision will follow.</param>
        public IEnumerable<WatchResponse> Take(int fragmentBytes, bool more)
        {
            WatchResponse part = new() { WatchId = id };
            long bytes = 0;
            foreach (Event change in _events)
            {
                int size = WantsFragments ? change.CalculateSize() : 0;
                if (bytes > 0 && bytes + size > fragmentBytes)
                {
                    part.Fragment = true;
                    yield return part;
                    (part, bytes) = (new WatchResponse { WatchId = id }, 0);
                }

                part.Events.Add(change);
                bytes += size;
            }

            part.Fragment = more;
            if (_events.Count > 0 || (_owesFragment && !more))
            {
                _owesFragment = more;
                yield return part;
            }

            _events.Clear();
            _bytes = 0;
        }

        /// <summary>
        /// Returns the event's prev_kv: the key's state before the event's revision, or null if that state is compacted. Earlier writes to
        /// the key within the same revision are ignored.
        /// </summary>
        private KeyValue? Previous(WatchEvent change) => change.Previous is not { } previous || change.Revision <= compacted ? null
            : previous.Header.ModRevision < change.Revision ? EtcdReplies.Pair(previous)
            : _events.Find(
                earlier => earlier.Kv.ModRevision == change.Revision && earlier.Kv.Key.Span.SequenceEqual(change.Key.Span))?.PrevKv;
    }
}
