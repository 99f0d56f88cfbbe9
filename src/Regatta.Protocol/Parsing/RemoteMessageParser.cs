using Google.Protobuf;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>Parses the untrusted messages that are not requests: replies of other sites, and records of snapshots. Thread-safe.</summary>
/// <param name="maxBytes">The bytes that all messages that are being parsed may take together, beyond their own length.</param>
internal sealed class RemoteMessageParser(long maxBytes)
{
    // A message that grows by less than this is always accepted, so that large ones cannot crowd out heartbeats and votes.
    private const long FreeAllowanceBytes = 256 << 10;

    // Real messages stay far below this factor. A list of deleted one-byte keys has about 20.
    private const long MaxParsedToWireSizeRatio = 48;

    private long _totalReservedBytes;

    public static RemoteMessageParser Shared { get; } = new(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 4);

    public long MaxTotalMemoryBytes => maxBytes;

    /// <summary>Whether the message that caused the error would not fit even if no other were being parsed.</summary>
    public static bool NeverFits(InvalidDataException error) => error.InnerException is InsufficientMemoryException;

    /// <exception cref="InvalidDataException">The message takes too much memory.</exception>
    public T Parse<T>(Func<DeserializationContext, T> parse, DeserializationContext message)
    {
        using ParseMemoryReservation reservation = new(this, message.PayloadLength);
        return MemoryLimitedParser.Parse(parse, message, reservation);
    }

    /// <exception cref="InvalidDataException">The message takes too much memory.</exception>
    public T Parse<T>(MessageParser<T> parser, ReadOnlyMemory<byte> bytes)
        where T : IMessage<T> =>
        Parse(message => parser.ParseFrom(message.PayloadAsReadOnlySequence()), new BytesDeserializationContext(new(bytes)));

    private sealed class ParseMemoryReservation(RemoteMessageParser owner, int length) : IParseMemoryBudget, IDisposable
    {
        private long _reservedBytes;

        public void SetChargedBytes(long bytes)
        {
            long extraBytes = bytes - length - FreeAllowanceBytes - _reservedBytes;
            if (extraBytes <= 0)
                return;
            _reservedBytes += extraBytes;
            if (Interlocked.Add(ref owner._totalReservedBytes, extraBytes) > owner.MaxTotalMemoryBytes
                || _reservedBytes > MaxParsedToWireSizeRatio * length)
            {
                throw new InvalidDataException(
                    $"a message of {length} bytes takes more memory than this node allows once it is parsed",
                    _reservedBytes > owner.MaxTotalMemoryBytes ? new InsufficientMemoryException() : null);
            }
        }

        public void Dispose() => Interlocked.Add(ref owner._totalReservedBytes, -_reservedBytes);
    }
}
