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

internal sealed class EtcdWatchService(
    EtcdTableIdentity table, WatchHub watches, TableMaintenance maintenance, RequireLeaderCheck leaders, StreamShutdownCanceller streams)
    : Protocol.Etcd.Watch.WatchBase
{
    public override async Task Watch(
        IAsyncStreamReader<WatchRequest> requestStream, IServerStreamWriter<WatchResponse> responseStream, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        // Called only for its side effects: it throws if the table does not exist, and advances an empty table to its first revision.
        await maintenance.GetHeaderAsync(call, table.Name);
        using EtcdWatchStreamAdapter client = new(table, watches, requestStream, responseStream);
        await streams.RunAsync(
            context,
            token => leaders.ServeWhileHasLeaderAsync(call, table.Name, leaderToken => watches.RunAsync(call, client, leaderToken), token));
    }
}

/// <summary>One thread receives while another sends.</summary>
internal sealed class EtcdWatchStreamAdapter(
    EtcdTableIdentity table, WatchHub watches, IAsyncStreamReader<WatchRequest> requests, IServerStreamWriter<WatchResponse> responses)
    : IWatchConnection, IDisposable
{
    /// <summary>The watch id in responses that refer to no watch, or to all watches of the stream.</summary>
    private const long InvalidWatchId = -1;

    /// <summary>The approximate size of each fragment of a large revision, for watches that enable fragmentation.</summary>
    private const int FragmentBytes = 1 << 20;

    /// <summary>
    /// The size limit of a watch's event buffer, which collects the events of a revision until all have arrived. Only a large range delete
    /// produces enough events in one write to exceed the limit.
    /// </summary>
    private long MaxBufferBytesPerWatch => watches.MaxRevisionBytes;

    private ServerError BufferOverflowError =>
        new(ErrorKind.ResourceExhausted,
            $"the watch cannot continue, because one revision has more than {MaxBufferBytesPerWatch >> 20} MiB of events; "
                + "watch again and either set fragment, turn off prev_kv, or skip those events by starting after that revision");

    private static readonly ByteString ZeroByte = ByteString.CopyFrom(0);

    private readonly System.Threading.Lock _gate = new();

    /// <summary>The open watches by inner id, which is the id that the <c>WatchHub</c> sees. Inner ids are never reused.</summary>
    private readonly Dictionary<long, WatchState> _watchesByHubId = [];

    private readonly Dictionary<long, long> _hubIdsByWatchId = [];
    private long _lastHubWatchId;
    private long _nextWatchId;

    // The total of the watches' ReservedBytes.
    private long _reservedBytes;

    private SemaphoreSlim WriteLock { get; } = new(1);

    public async ValueTask<WatchCommand?> ReceiveAsync(CancellationToken cancellationToken)
    {
        while (await requests.MoveNext(cancellationToken))
        {
            WatchResponse[] refusal = [];
            WatchCommand? command = requests.Current switch
            {
                { CreateRequest: { } create } => CreateWatch(create, out refusal),
                { CancelRequest: { } cancel } => CancelWatch(cancel.WatchId),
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
        if (message is WatchMessage.StreamProgress progress)
        {
            await SendAsync(CreateProgressResponses(progress.Header), cancellationToken);
            return;
        }

        WatchState? watch;
        lock (_gate)
            watch = _watchesByHubId.GetValueOrDefault(message.WatchId);
        if (watch is null)
            return;
        // Fail the whole stream: on UNAVAILABLE, etcd's clients reconnect and resume their watches.
        if (message is WatchMessage.Ended { Error: { GeneralKind: ErrorKind.Unavailable } error })
            throw error.ToException();
        if (message is WatchMessage.Changes { EncodingCache: { } encodings } changes && watch.CanSendEventsUnchanged)
        {
            ReadOnlyMemory<byte> events = encodings.GetOrAdd(changes.Events, Encode);
            WatchResponse response =
                new() { Header = table.CreateResponseHeader(changes.Header), WatchId = watch.Id, EncodedEvents = events };
            await SendAsync([response], cancellationToken);
            return;
        }

        // Send the responses as one batch, because no other message is allowed between the fragments of a revision.
        await SendAsync([.. ToResponses(message, watch)], cancellationToken);
        ReserveBufferMemory(watch, message is WatchMessage.Ended ? 0 : watch.BufferedBytes);
    }

    public void Dispose()
    {
        watches.BufferBudget.Resize(ref _reservedBytes, 0);
        WriteLock.Dispose();
    }

    private void ReserveBufferMemory(WatchState watch, long bytes)
    {
        watches.BufferBudget.Resize(ref _reservedBytes, _reservedBytes - watch.ReservedBytes + bytes);
        watch.ReservedBytes = bytes;
    }

    /// <param name="refusal">The responses to send if the watch is rejected; otherwise empty.</param>
    /// <returns>The command that starts the watch, or null if the watch is rejected.</returns>
    private WatchCommand.Create? CreateWatch(WatchCreateRequest request, out WatchResponse[] refusal)
    {
        ByteString key = request.Key.IsEmpty ? ZeroByte : request.Key;
        lock (_gate)
        {
            if (FindRefusalReason(request, key) is { } reason)
            {
                refusal = [RefusalResponse(reason)];
                return null;
            }

            refusal = [];
            long id = request.WatchId;
            while (id == 0 && _hubIdsByWatchId.ContainsKey(_nextWatchId))
                _nextWatchId++;
            if (id == 0)
                id = _nextWatchId++;
            long compactRevision = request.StartRevision > 0 ? watches.GetRevisionBounds(table.Name).Compacted : 0;
            if (request.StartRevision > 0 && request.StartRevision < compactRevision)
            {
                refusal =
                [
                    new() { Header = CurrentHeader(), WatchId = id, Created = true },
                    new() { Header = CurrentHeader(), WatchId = id, Canceled = true, CompactRevision = compactRevision },
                ];
                return null;
            }

            _watchesByHubId.Add(++_lastHubWatchId, new WatchState(id, request, compactRevision));
            _hubIdsByWatchId.Add(id, _lastHubWatchId);
            WatchSubscription keys = new(KeyRange.FromWire(key.Memory, request.RangeEnd.Memory), request.PrevKv)
            {
                IgnoredKinds = GetIgnoredKinds(request),
            };
            WatchStart start = new(request.StartRevision, EventsToSkip: 0, Chain: null);
            return new WatchCommand.Create(_lastHubWatchId, table.Name, keys, start, request.ProgressNotify);
        }
    }

    /// <summary>The caller must hold the lock.</summary>
    private string? FindRefusalReason(WatchCreateRequest request, ByteString key)
    {
        if (request.StartRevision < 0)
            return EtcdErrors.CompactedMessage;
        bool hasUpperBound = request.RangeEnd.Length > 0 && request.RangeEnd != ZeroByte;
        if (hasUpperBound && key.Span.SequenceCompareTo(request.RangeEnd.Span) >= 0)
            return "mvcc: watcher range is empty";
        if (request.WatchId != 0 && _hubIdsByWatchId.ContainsKey(request.WatchId))
            return "mvcc: duplicate watch ID provided on the WatchStream";
        return null;
    }

    private static WatchEventKinds GetIgnoredKinds(WatchCreateRequest request)
    {
        WatchEventKinds kinds = WatchEventKinds.None;
        if (request.Filters.Contains(WatchCreateRequest.Types.FilterType.Noput))
            kinds |= WatchEventKinds.Put;
        if (request.Filters.Contains(WatchCreateRequest.Types.FilterType.Nodelete))
            kinds |= WatchEventKinds.Delete;
        return kinds;
    }

    private WatchResponse RefusalResponse(string reason) =>
        new() { Header = CurrentHeader(), WatchId = InvalidWatchId, Created = true, Canceled = true, CancelReason = reason };

    private WatchCommand.Cancel? CancelWatch(long id)
    {
        lock (_gate)
            return _hubIdsByWatchId.TryGetValue(id, out long innerId) ? new WatchCommand.Cancel(innerId) : null;
    }

    /// <summary>Returns the buffered events of all watches, followed by a progress notification for the whole stream.</summary>
    private WatchResponse[] CreateProgressResponses(ReplyHeader header)
    {
        lock (_gate)
            return
            [
                .. _watchesByHubId.Values.SelectMany(watch => DrainToResponses(watch, header, more: false)),
                CreateProgressResponse(header, InvalidWatchId),
            ];
    }

    private WatchResponse CreateProgressResponse(ReplyHeader header, long id) =>
        new() { Header = table.CreateResponseHeader(header), WatchId = id };

    private IEnumerable<WatchResponse> DrainToResponses(WatchState watch, ReplyHeader header, bool more)
    {
        foreach (WatchResponse response in watch.DrainToResponses(FragmentBytes, more))
        {
            response.Header = table.CreateResponseHeader(header);
            yield return response;
        }
    }

    private static Event EventOf(in WatchEvent change, KeyValue? previous) => new()
    {
        Type = change.IsDelete ? Event.Types.EventType.Delete : Event.Types.EventType.Put,
        Kv = EtcdResponseMapper.ToKeyValue(change.Record),
        PrevKv = previous,
    };

    /// <summary>
    /// Serializes a batch of events, so that several watches can send the same bytes. Such shared batches never include prev_kv.
    /// </summary>
    private static byte[] Encode(ImmutableArray<WatchEvent> events) =>
        new WatchResponse { Events = { events.Select(static change => EventOf(change, previous: null)) } }.ToByteArray();

    private IEnumerable<WatchResponse> ToResponses(WatchMessage message, WatchState watch)
    {
        switch (message)
        {
            case WatchMessage.Created created:
                watch.IsCreated = true;
                // If the request has no start revision, the header must tell the client the revision after which the watch begins.
                ResponseHeader header = watch.StartRevision > 0 ? CurrentHeader() : table.CreateResponseHeader(created.Header);
                yield return new WatchResponse { Header = header, WatchId = watch.Id, Created = true };
                break;
            case WatchMessage.Ended end:
                lock (_gate)
                {
                    _watchesByHubId.Remove(message.WatchId);
                    _hubIdsByWatchId.Remove(watch.Id);
                }

                // etcd's clients report a compaction only for a watch that was created.
                if (!watch.IsCreated && end.OldestRevision > 0)
                {
                    watch.IsCreated = true;
                    yield return new WatchResponse { Header = CurrentHeader(), WatchId = watch.Id, Created = true };
                }

                yield return new WatchResponse
                {
                    Header = CurrentHeader(),
                    WatchId = watch.IsCreated ? watch.Id : InvalidWatchId,
                    Created = !watch.IsCreated,
                    Canceled = true,
                    CompactRevision = end.OldestRevision,
                    CancelReason = end.Error.Kind != ErrorKind.Cancelled && end.OldestRevision == 0
                        ? EtcdErrors.CancelReasonOf(end.Error)
                        : "",
                };
                break;
            case WatchMessage.Changes changes:
                if (!watch.TryBufferEvents(changes.Events, MaxBufferBytesPerWatch))
                    throw BufferOverflowError.ToException();
                // Keep buffering: all events of a revision go in one response, unless the client has enabled fragmentation.
                if (changes.HasMore && !watch.WantsFragments)
                    break;
                foreach (WatchResponse response in DrainToResponses(watch, changes.Header, changes.HasMore))
                    yield return response;
                if (changes.Events.IsEmpty && watch.WantsProgress)
                    yield return CreateProgressResponse(changes.Header, watch.Id);
                break;
        }
    }

    private ResponseHeader CurrentHeader() => table.CreateResponseHeader(watches.GetRevisionBounds(table.Name).Newest);

    private async Task SendAsync(WatchResponse[] batch, CancellationToken cancellationToken)
    {
        if (batch.Length == 0)
            return;
        await WriteLock.WaitAsync(cancellationToken);
        try
        {
            foreach (WatchResponse response in batch)
                await responses.WriteAsync(response, cancellationToken);
        }
        finally
        {
            WriteLock.Release();
        }
    }

    /// <param name="compactRevision">The table's compaction revision at the time the watch was created.</param>
    private sealed class WatchState(long id, WatchCreateRequest request, long compactRevision)
    {
        // The objects of a buffered event.
        private const int EventOverheadBytes = 192;

        private readonly List<Event> _bufferedEvents = [];
        private long _bufferedPayloadBytes;

        /// <summary>True if the last response was a fragment, and the client is still waiting for the rest of that revision.</summary>
        private bool _hasOpenFragment;

        public long Id => id;

        // These are copied, because the request can have megabytes of filters or unknown fields.
        public bool WantsFragments { get; } = request.Fragment;

        public bool WantsProgress { get; } = request.ProgressNotify;

        public long StartRevision { get; } = request.StartRevision;

        public bool IsCreated { get; set; }

        public long BufferedBytes => _bufferedPayloadBytes + ((long)EventOverheadBytes * _bufferedEvents.Count);

        /// <summary>This watch's part of <see cref="WatchHub.BufferBudget"/>.</summary>
        public long ReservedBytes { get; set; }

        /// <summary>Whether events can be sent unchanged: the watch has no fragments and no buffered events.</summary>
        public bool CanSendEventsUnchanged => ReservedBytes == 0 && _bufferedEvents.Count == 0 && !WantsFragments;

        /// <returns>False if the buffer now exceeds the size limit.</returns>
        public bool TryBufferEvents(ImmutableArray<WatchEvent> events, long maxBytes)
        {
            foreach (WatchEvent change in events)
            {
                _bufferedEvents.Add(EventOf(change, GetPrevKv(change)));
                _bufferedPayloadBytes += _bufferedEvents[^1].CalculateSize();
            }

            return _bufferedPayloadBytes <= maxBytes;
        }

        /// <summary>Drains the buffered events into one response, or into several if the client has enabled fragmentation.</summary>
        /// <param name="more">True if more events of the last revision will follow.</param>
        public IEnumerable<WatchResponse> DrainToResponses(int fragmentBytes, bool more)
        {
            WatchResponse response = new() { WatchId = id };
            long bytes = 0;
            foreach (Event change in _bufferedEvents)
            {
                int size = WantsFragments ? change.CalculateSize() : 0;
                if (bytes > 0 && bytes + size > fragmentBytes)
                {
                    response.Fragment = true;
                    yield return response;
                    (response, bytes) = (new WatchResponse { WatchId = id }, 0);
                }

                response.Events.Add(change);
                bytes += size;
            }

            response.Fragment = more;
            if (_bufferedEvents.Count > 0 || (_hasOpenFragment && !more))
            {
                _hasOpenFragment = more;
                yield return response;
            }

            _bufferedEvents.Clear();
            _bufferedPayloadBytes = 0;
        }

        /// <summary>
        /// Returns the event's prev_kv: the key's state before the event's revision, or null if that state is compacted. Earlier writes to
        /// the key within the same revision are ignored.
        /// </summary>
        private KeyValue? GetPrevKv(WatchEvent change)
        {
            if (change.Previous is not { } previous || change.Revision <= compactRevision)
                return null;
            if (previous.Header.ModRevision < change.Revision)
                return EtcdResponseMapper.ToKeyValue(previous);
            return _bufferedEvents.Find(
                earlier => earlier.Kv.ModRevision == change.Revision && earlier.Kv.Key.Span.SequenceEqual(change.Key.Span))?.PrevKv;
        }
    }
}
