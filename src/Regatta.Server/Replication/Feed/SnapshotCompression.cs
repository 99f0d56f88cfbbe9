using Regatta.Protocol.Replication;
using Regatta.Server.Options;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Compresses the replies of <c>Snapshot.Files</c> one by one, so offsets and hashes still refer to the files. Thread-safe.
/// </summary>
internal sealed class SnapshotCompression(ServerOptions options, TimeProvider time) : IDisposable
{
    // Room for the largest read. Only a manifest can be larger.
    private const int MaxReplyBytes = 2 << 20;

    // A follower sizes its reads by how fast earlier ones arrived. After a run of zeros it would ask a thin link for megabytes, which
    // block it for minutes if they do not compress. Padding limits that error to this factor.
    private const int MaxCompressionRatio = 8;

    // Many followers that fetch at once leave half of the cores to clients.
    private readonly SemaphoreSlim _compressionSlots = new(Math.Max(1, Environment.ProcessorCount / 2));

    private readonly CompressedSnapshotChunkCache _cache = new(Math.Min(64 << 20, options.HeapBytes / 64), time);
    private readonly long _maxWaitingBytes = options.HeapBytes / 16;

    // The replies that wait for a turn. Beyond the limit, they are sent as they are.
    private long _waitingBytes;

    /// <exception cref="InvalidDataException">The compressed reply is damaged or too large.</exception>
    public static ReadOnlyMemory<byte> Decode(FilesResponse response)
    {
        if (response.UncompressedBytes == 0)
            return response.Reply.Memory;
        return LinkCompression.Decompress(response.Reply, response.UncompressedBytes, MaxReplyBytes).Memory;
    }

    /// <summary>Compresses the reply in place, if the follower accepts that and it pays.</summary>
    public async Task CompressAsync(FilesRequest request, FilesResponse response, CancellationToken cancellationToken)
    {
        int length = response.Reply.Length;
        if (!request.AcceptsZstd || ReplicationSource.HoldsCredentials(request.Table)
            || length is < LinkCompression.MinBytesToCompress or > MaxReplyBytes)
            return;
        try
        {
            if (Interlocked.Add(ref _waitingBytes, length) > _maxWaitingBytes)
                return;
            await _compressionSlots.WaitAsync(cancellationToken);
        }
        finally
        {
            Interlocked.Add(ref _waitingBytes, -length);
        }

        try
        {
            if (_cache.TryCompress(request.Table, response.Reply.Span) is not { } frames)
                return;
            (response.Reply, response.UncompressedBytes) = (frames, (uint)length);
            response.Padding = WireBytes.Wrap(new byte[Math.Max(0, (length / MaxCompressionRatio) - frames.Length)]);
        }
        finally
        {
            _compressionSlots.Release();
        }
    }

    public void Dispose()
    {
        _compressionSlots.Dispose();
        _cache.Dispose();
    }
}
