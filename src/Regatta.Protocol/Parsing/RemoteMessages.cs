using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>Parses the untrusted messages that are not requests: replies of other sites, and records of snapshots. Thread-safe.</summary>
/// <param name="limit">The bytes that all messages that are being parsed may take together, beyond their own length.</param>
internal sealed class RemoteMessages(long limit)
{
    // A message that grows by less than this is always accepted, so that large ones cannot crowd out heartbeats and votes.
    private const long FreeBytes = 256 << 10;

    // Real messages stay far below this factor. A list of deleted one-byte keys has about 20.
    private const long MaxGrowth = 48;

    private long _taken;

    public static RemoteMessages OfProcess { get; } = new(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 4);

    public long Limit => limit;

    /// <exception cref="InvalidDataException">The message takes too much memory.</exception>
    public T Parse<T>(Func<DeserializationContext, T> parse, DeserializationContext message)
    {
        using Reservation reservation = new(this, message.PayloadLength);
        return MeteredParser.Parse(parse, message, reservation);
    }

    /// <exception cref="InvalidDataException">The message takes too much memory.</exception>
    public T Parse<T>(MessageParser<T> parser, ReadOnlyMemory<byte> bytes)
        where T : IMessage<T> => Parse(message => parser.ParseFrom(message.PayloadAsReadOnlySequence()), new ReceivedMessage(new(bytes)));

    private sealed class Reservation(RemoteMessages all, int length) : IParseBudget, IDisposable
    {
        private long _held;

        public void Charge(long bytes)
        {
            long more = bytes - length - FreeBytes - _held;
            if (more <= 0)
                return;
            _held += more;
            if (Interlocked.Add(ref all._taken, more) > all.Limit || _held > MaxGrowth * length)
                throw new InvalidDataException($"a message of {length} bytes takes more memory than this node allows once it is parsed");
        }

        public void Dispose() => Interlocked.Add(ref all._taken, -_held);
    }
}
