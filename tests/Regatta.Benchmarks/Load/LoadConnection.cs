using System.Buffers;
using System.Buffers.Binary;
using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using System.Text;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// One connection with many calls in flight, on a thread of its own. It builds HTTP/2 frames by hand because it shares the machine with the
/// servers, and a gRPC client library needs as much CPU time for a call as a server does. Requests are below 64 KiB.
/// </summary>
/// <param name="index">
/// From 0. Caller n of the run belongs to connection n modulo the number of connections; so does key n of a preload.
/// </param>
/// <param name="phase">Null: preload, one call for each key. Otherwise calls for random keys until the phase is over.</param>
internal sealed class LoadConnection(LoadOptions options, LoadOperation operation, int index, int callers, LoadPhase? phase)
{
    private const int WindowStep = 1 << 28;
    private static readonly TimeSpan DrainTimeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan OpenLoopPollTimeout = TimeSpan.FromMilliseconds(1);
    private static readonly TimeSpan PollTimeout = TimeSpan.FromMilliseconds(100);

    private readonly IPEndPoint _endpoint = options.Endpoints[index % options.Endpoints.Length];
    private readonly ArrayBufferWriter<byte> _output = new(1 << 18);
    private readonly byte[] _input = new byte[1 << 20];
    private static int _lastSeed;

    private readonly Dictionary<uint, Call> _calls = [];
    private readonly Queue<int> _idleCallers = new(Enumerable.Range(0, callers).Where(caller => caller % options.Connections == index));
    // Each connection has its own seed, or a run would read the keys that the last one has left in the caches.
    private readonly Random _random = new(Interlocked.Increment(ref _lastSeed));
    private uint _nextStream = 1;
    private int _maxStreams = 100;
    private long _sendWindow = ushort.MaxValue;
    private int _unacknowledged;
    private int _nextKey = index;
    private long _sentCount;
    private long? _firstSentAt;

    public LatencyHistogram Latencies { get; } = new();

    /// <summary>Failed calls, and calls without a reply at the end.</summary>
    public int Errors { get; private set; }

    /// <summary>Gets of keys that did not exist.</summary>
    public int Misses { get; private set; }

    /// <summary>The reason of the first error; null when there was none.</summary>
    public string? FirstError { get; private set; }

    private bool IsFinished => phase?.IsFinished ?? _nextKey >= options.Keys;

    /// <summary>Runs until the end and all replies have arrived. Blocks.</summary>
    /// <exception cref="SocketException">The server cannot be reached.</exception>
    /// <exception cref="IOException">The server has closed the connection.</exception>
    public void Run()
    {
        byte[] value = new byte[options.ValueBytes];
        _random.NextBytes(value);
        LoadRequest request = new(options, operation, value);
        byte[] headers = HttpFrames.CallHeaders(_endpoint.ToString(), request.Path, options.Session, options.Certificates is not null);
        using Socket socket = new(_endpoint.AddressFamily, SocketType.Stream, ProtocolType.Tcp) { NoDelay = true };
        socket.Connect(_endpoint);
        using LoadStream stream = new(socket, options.Certificates, $"{_endpoint.Address}");
        HttpFrames.WritePreface(_output);
        int received = 0;
        long finishedAt = 0;
        while (!IsFinished || _calls.Count > 0)
        {
            if (IsFinished && finishedAt == 0)
                finishedAt = Stopwatch.GetTimestamp();
            if (finishedAt != 0 && Stopwatch.GetElapsedTime(finishedAt) > DrainTimeout)
            {
                Fail($"{_calls.Count} calls had no reply {DrainTimeout.TotalSeconds} s after the end", _calls.Count);
                return;
            }

            SendRequests(request, headers);
            if (_output.WrittenCount > 0)
                stream.Send(_output.WrittenSpan);
            _output.ResetWrittenCount();
            if (!stream.Poll(options.Rate > 0 ? OpenLoopPollTimeout : PollTimeout))
                continue;
            int count = stream.Receive(_input.AsSpan(received));
            if (count == 0)
                throw new IOException($"{_endpoint} has closed the connection");
            received = ReadFrames(received + count);
        }
    }

    private void SendRequests(LoadRequest request, byte[] headers)
    {
        while (!IsFinished && _idleCallers.Count > 0 && _calls.Count < _maxStreams && _sendWindow >= request.Length
            && NextStart() is { } start)
        {
            int caller = _idleCallers.Dequeue();
            int key = phase is null ? _nextKey : _random.Next(options.Keys);
            HttpFrames.WriteCall(_output, _nextStream, headers, request.Encode(key, caller % options.Tables));
            _calls.Add(_nextStream, new Call(caller, start, 0));
            _nextStream += 2;
            _sendWindow -= request.Length;
            _nextKey += options.Connections;
            _sentCount++;
        }
    }

    /// <summary>
    /// The timestamp from which the next call's latency counts; null: it is not due yet. The time for which a due call could not be sent
    /// counts (no coordinated omission), except for the resolution of this thread's timer.
    /// </summary>
    private long? NextStart()
    {
        long now = Stopwatch.GetTimestamp();
        if (options.Rate == 0)
            return now;
        long due = (_firstSentAt ??= now) + (long)((double)_sentCount * options.Connections / options.Rate * Stopwatch.Frequency);
        return due > now ? null : Math.Min(now, due + (long)(OpenLoopPollTimeout.TotalSeconds * Stopwatch.Frequency));
    }

    /// <returns>Bytes of a frame that is not complete; they are at the start of the buffer.</returns>
    private int ReadFrames(int count)
    {
        Span<byte> rest = _input.AsSpan(0, count);
        while (rest.Length >= HttpFrames.HeaderBytes)
        {
            int end = HttpFrames.HeaderBytes + (BinaryPrimitives.ReadInt32BigEndian(rest) >>> 8);
            if (rest.Length < end)
                break;
            uint stream = BinaryPrimitives.ReadUInt32BigEndian(rest[5..]) & int.MaxValue;
            OnFrame((HttpFrameKind)rest[3], rest[4], stream, rest[HttpFrames.HeaderBytes..end]);
            rest = rest[end..];
        }

        rest.CopyTo(_input);
        return rest.Length;
    }

    private void OnFrame(HttpFrameKind kind, byte flags, uint stream, ReadOnlySpan<byte> content)
    {
        switch (kind)
        {
            case HttpFrameKind.Data:
                Acknowledge(content.Length);
                if (_calls.TryGetValue(stream, out Call call))
                    _calls[stream] = call with { ReplyBytes = call.ReplyBytes + content.Length };
                break;
            case HttpFrameKind.Headers when (flags & HttpFrames.EndStream) != 0:
                CompleteCall(stream, HttpFrames.IsOk(content) ? null : "a call failed: " + Printable(content));
                break;
            case HttpFrameKind.Reset:
                CompleteCall(stream, $"the server reset a call with HTTP/2 error {BinaryPrimitives.ReadUInt32BigEndian(content)}");
                break;
            case HttpFrameKind.Settings when (flags & HttpFrames.Acknowledgement) == 0:
                _maxStreams = HttpFrames.FindSetting(content, HttpFrames.MaxConcurrentStreams) ?? int.MaxValue;
                HttpFrames.Write(_output, HttpFrameKind.Settings, HttpFrames.Acknowledgement, 0, []);
                break;
            case HttpFrameKind.Ping when (flags & HttpFrames.Acknowledgement) == 0:
                HttpFrames.Write(_output, HttpFrameKind.Ping, HttpFrames.Acknowledgement, 0, content);
                break;
            case HttpFrameKind.WindowUpdate when stream == 0:
                _sendWindow += BinaryPrimitives.ReadInt32BigEndian(content);
                break;
            case HttpFrameKind.GoAway:
                throw new IOException($"{_endpoint} has ended the connection: {Printable(content[8..])}");
        }
    }

    private void Acknowledge(int bytes)
    {
        _unacknowledged += bytes;
        if (_unacknowledged < WindowStep)
            return;
        HttpFrames.WriteWindowUpdate(_output, _unacknowledged);
        _unacknowledged = 0;
    }

    private void CompleteCall(uint stream, string? error)
    {
        if (!_calls.Remove(stream, out Call call))
            return;
        _idleCallers.Enqueue(call.Caller);
        if (error is not null)
            Fail(error, 1);
        if (error is not null || phase is not { IsMeasuring: true })
            return;
        Latencies.Add(Stopwatch.GetElapsedTime(call.SentAt));
        if (operation != LoadOperation.Put && call.ReplyBytes < options.ValueBytes)
            Misses++;
    }

    private void Fail(string reason, int calls)
    {
        Errors += calls;
        FirstError ??= reason;
    }

    private static string Printable(ReadOnlySpan<byte> bytes) =>
        string.Concat(Encoding.ASCII.GetString(bytes).Select(static letter => char.IsControl(letter) ? ' ' : letter));

    /// <param name="ReplyBytes">Received so far.</param>
    private readonly record struct Call(int Caller, long SentAt, int ReplyBytes);
}
