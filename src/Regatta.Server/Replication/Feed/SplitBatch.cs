using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Replication;

namespace Regatta.Server.Replication.Feed;

/// <summary>A large batch of changes that is being sent in parts. Not thread-safe.</summary>
/// <param name="receivedPrefix">What the follower kept from a broken stream. It is skipped if the batch begins with the same bytes.</param>
internal sealed class SplitBatch(EncodedChanges batch, BatchPrefix? receivedPrefix)
{
    private int _sentBytes = CountBytesToSkip(batch, receivedPrefix);

    public EncodedChanges Batch => batch;

    public bool IsFullySent => _sentBytes == batch.Commands.Length;

    public static BatchPrefix FingerprintPrefix(ReadOnlySpan<byte> bytes) =>
        new() { Length = (uint)bytes.Length, Hash = ByteString.CopyFrom(XxHash128.Hash(bytes)) };

    public BatchPart NextPart(int maxBytes)
    {
        ReadOnlyMemory<byte> data = batch.Commands.Memory.Slice(_sentBytes, Math.Min(maxBytes, batch.Commands.Length - _sentBytes));
        BatchPart part = new() { Offset = (uint)_sentBytes, TotalBytes = (uint)batch.Commands.Length, Data = WireBytes.Wrap(data) };
        _sentBytes += data.Length;
        return part;
    }

    private static int CountBytesToSkip(EncodedChanges batch, BatchPrefix? prefix)
    {
        if (prefix is null || prefix.Length >= batch.Commands.Length)
            return 0;
        int length = (int)prefix.Length;
        return prefix.Equals(FingerprintPrefix(batch.Commands.Span[..length])) ? length : 0;
    }
}
