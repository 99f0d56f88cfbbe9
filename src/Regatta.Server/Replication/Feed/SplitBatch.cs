using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Replication.Feed;

/// <summary>A large batch of changes that is being sent in parts. Not thread-safe.</summary>
/// <param name="receivedPrefix">What the follower kept from a broken stream. It is skipped if the batch begins with the same bytes.</param>
internal sealed class SplitBatch(ByteString commands, BatchPrefix? receivedPrefix)
{
    private int _sentBytes = CountBytesToSkip(commands, receivedPrefix);

    public bool IsFullySent => _sentBytes == commands.Length;

    public static BatchPrefix FingerprintPrefix(ReadOnlySpan<byte> bytes) =>
        new() { Length = (uint)bytes.Length, Hash = ByteString.CopyFrom(XxHash128.Hash(bytes)) };

    public BatchPart NextPart(int maxBytes)
    {
        ReadOnlyMemory<byte> data = commands.Memory.Slice(_sentBytes, Math.Min(maxBytes, commands.Length - _sentBytes));
        BatchPart part = new() { Offset = (uint)_sentBytes, TotalBytes = (uint)commands.Length, Data = WireBytes.Wrap(data) };
        _sentBytes += data.Length;
        return part;
    }

    private static int CountBytesToSkip(ByteString commands, BatchPrefix? prefix)
    {
        if (prefix is null || prefix.Length >= commands.Length)
            return 0;
        int length = (int)prefix.Length;
        return prefix.Equals(FingerprintPrefix(commands.Span[..length])) ? length : 0;
    }
}
