using System.Buffers;
using System.Buffers.Binary;
using System.Net;
using System.Net.Sockets;
using Google.Protobuf;
using Regatta.Protocol.Etcd;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// One connection with many watches by etcd's API, on a thread of its own. By hand for the reason of <see cref="LoadConnection"/>.
/// </summary>
internal sealed class FanOutConnection(IPEndPoint endpoint, int watches, ByteString first, ByteString afterLast)
{
    private const int PrefixBytes = 5;
    private const int EventsField = 11;
    private const int WindowStep = 1 << 20;

    private readonly ArrayBufferWriter<byte> _output = new(1 << 16);
    private readonly byte[] _input = new byte[1 << 20];

    /// <summary>Of messages that a frame has ended within.</summary>
    private readonly Dictionary<uint, byte[]> _partialMessages = [];
    private readonly TaskCompletionSource _created = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private long _messages;
    private long _events;
    private int _unacknowledged;

    /// <summary>Completes when all watches were created.</summary>
    public Task Created => _created.Task;

    public long Events => Volatile.Read(ref _events);

    /// <summary>Runs until cancelled. Blocks.</summary>
    public void Run(CancellationToken token)
    {
        using Socket socket = new(endpoint.AddressFamily, SocketType.Stream, ProtocolType.Tcp) { NoDelay = true };
        socket.Connect(endpoint);
        HttpFrames.WritePreface(_output);
        byte[] headers = HttpFrames.CallHeaders(endpoint.ToString(), "/etcdserverpb.Watch/Watch", session: "", isSecure: false);
        byte[] create = new WatchRequest { CreateRequest = new WatchCreateRequest { Key = first, RangeEnd = afterLast } }.ToByteArray();
        for (int watch = 0; watch < watches; watch++)
            HttpFrames.WriteStream(_output, (uint)((2 * watch) + 1), headers, [0, 0, 0, 0, (byte)create.Length, .. create]);
        int received = 0;
        while (!token.IsCancellationRequested)
        {
            if (_output.WrittenCount > 0)
                socket.Send(_output.WrittenSpan);
            _output.ResetWrittenCount();
            if (!socket.Poll(TimeSpan.FromMilliseconds(100), SelectMode.SelectRead))
                continue;
            int count = socket.Receive(_input.AsSpan(received));
            if (count == 0)
                throw new IOException($"{endpoint} has closed the connection");
            received = ReadFrames(received + count);
        }
    }

    private int ReadFrames(int count)
    {
        Span<byte> rest = _input.AsSpan(0, count);
        while (rest.Length >= HttpFrames.HeaderBytes
            && HttpFrames.HeaderBytes + (BinaryPrimitives.ReadInt32BigEndian(rest) >>> 8) is var end && rest.Length >= end)
        {
            OnFrame((HttpFrameKind)rest[3], rest[4], BinaryPrimitives.ReadUInt32BigEndian(rest[5..]) & int.MaxValue,
                rest[HttpFrames.HeaderBytes..end]);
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
                _unacknowledged += content.Length;
                if (_unacknowledged >= WindowStep)
                {
                    HttpFrames.WriteWindowUpdate(_output, _unacknowledged);
                    _unacknowledged = 0;
                }

                ReadMessages(stream, _partialMessages.Remove(stream, out byte[]? before) ? [.. before, .. content] : content);
                break;
            case HttpFrameKind.Settings or HttpFrameKind.Ping when (flags & HttpFrames.Acknowledgement) == 0:
                HttpFrames.Write(_output, kind, HttpFrames.Acknowledgement, 0, kind == HttpFrameKind.Ping ? content : []);
                break;
            case HttpFrameKind.Reset or HttpFrameKind.GoAway:
            case HttpFrameKind.Headers when (flags & HttpFrames.EndStream) != 0:
                throw new IOException($"{endpoint} has ended a watch");
        }
    }

    private void ReadMessages(uint stream, ReadOnlySpan<byte> content)
    {
        while (content.Length >= PrefixBytes && PrefixBytes + BinaryPrimitives.ReadInt32BigEndian(content[1..]) is var end
            && content.Length >= end)
        {
            Volatile.Write(ref _events, _events + CountEvents(content[PrefixBytes..end]));
            if (++_messages == watches)
                _created.SetResult();
            content = content[end..];
        }

        if (content.Length > 0)
            _partialMessages[stream] = content.ToArray();
    }

    /// <summary>The events of a WatchResponse.</summary>
    private static int CountEvents(ReadOnlySpan<byte> message)
    {
        int events = 0;
        while (!message.IsEmpty)
        {
            ulong tag = ReadVarint(ref message), value = ReadVarint(ref message);
            if ((tag & 7) == (uint)WireFormat.WireType.LengthDelimited)
                message = message[(int)value..];
            if (tag >> 3 == EventsField)
                events++;
        }

        return events;
    }

    private static ulong ReadVarint(ref ReadOnlySpan<byte> message)
    {
        ulong number = 0;
        for (int i = 0; ; i++)
        {
            number |= (ulong)(message[i] & 0x7f) << (7 * i);
            if (message[i] < 0x80)
            {
                message = message[(i + 1)..];
                return number;
            }
        }
    }
}
