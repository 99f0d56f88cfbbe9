using System.Runtime.CompilerServices;
using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>Calls fail when replies stop. Thread-safe.</summary>
internal sealed class SnapshotRpcClient(IPeer peer, long group, SnapshotFetchOptions options, TimeProvider time)
{
    // Bounds the memory of one download, at both ends.
    private const int MaxBytesInFlight = 4 << 20;

    public async Task<SnapshotOpenReply> OpenAsync(SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte> reply = await CallAsync(PeerMethod.SnapshotOpen, request.Encode(), cancellationToken).ConfigureAwait(false);
        return SnapshotOpenReply.Decode(reply.Span);
    }

    /// <summary>
    /// Reads the chunks in order, prefetching a few. If reads are paced, a chunk can come in several pieces. Yields null and ends if the
    /// other node has deleted the snapshot.
    /// </summary>
    public async IAsyncEnumerable<ReadOnlyMemory<byte>?> ReadAsync(
        Guid id, IEnumerable<SnapshotChunk> chunks, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        TransferWindow? window = options.UsesTransferWindow ? new(time) : null;
        using IEnumerator<SnapshotChunk> enumerator = (window is null ? chunks : Split(chunks, window)).GetEnumerator();
        Queue<Task<ReadOnlyMemory<byte>?>> reads = [];
        long bytesInFlight = 0;
        try
        {
            while (true)
            {
                while (reads.Count < options.MaxReadsInFlight && bytesInFlight < MaxBytesInFlight && window is not { CanSend: false }
                    && enumerator.MoveNext())
                {
                    reads.Enqueue(ReadAsync(id, enumerator.Current, window, linked.Token));
                    bytesInFlight += enumerator.Current.Count;
                }

                if (!reads.TryPeek(out Task<ReadOnlyMemory<byte>?>? first))
                    yield break;
                // The timeout starts when the previous reply has arrived, so the time in the queue does not count.
                ReadOnlyMemory<byte>? bytes =
                    await WithTimeoutAsync(PeerMethod.SnapshotRead, first.WaitAsync, cancellationToken).ConfigureAwait(false);
                _ = reads.Dequeue();
                yield return bytes;
                if (bytes is null)
                    yield break;
                bytesInFlight -= bytes.Value.Length;
            }
        }
        finally
        {
            await linked.CancelAsync().ConfigureAwait(false);
            await Task.WhenAll(reads.Select(Task (read) => read)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    public async Task CloseAsync(Guid id, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte> reply = await CallAsync(PeerMethod.SnapshotClose, new SnapshotCloseRequest(id).Encode(), cancellationToken)
            .ConfigureAwait(false);
        SnapshotCloseRequest.DecodeReply(reply.Span);
    }

    /// <summary>Splits chunks lazily, so that each piece has the size that the window allows when it is requested.</summary>
    private static IEnumerable<SnapshotChunk> Split(IEnumerable<SnapshotChunk> chunks, TransferWindow window)
    {
        foreach (SnapshotChunk chunk in chunks)
        {
            for (int offset = 0, count; offset < chunk.Count; offset += count)
            {
                count = Math.Min(window.ChunkBytes, chunk.Count - offset);
                yield return chunk with { Offset = chunk.Offset + offset, Count = count };
            }
        }
    }

    private async Task<ReadOnlyMemory<byte>?> ReadAsync(
        Guid id, SnapshotChunk chunk, TransferWindow? window, CancellationToken cancellationToken)
    {
        byte[] request = new SnapshotReadRequest(id, chunk.File, chunk.Offset, chunk.Count).Encode();
        for (int retries = 0; ; retries++)
        {
            SentChunk sent = window?.RecordSend(chunk.Count) ?? default;
            ReadOnlyMemory<byte> reply =
                await peer.CallAsync(group, PeerMethod.SnapshotRead, request, cancellationToken).ConfigureAwait(false);
            window?.RecordDelivery(sent);
            try
            {
                return SnapshotReadReply.Decode(reply, chunk.Count);
            }
            catch (InvalidDataException) when (retries < options.MaxCorruptionRetries)
            {
                // The chunk was damaged in transit; request it again.
            }
        }
    }

    private Task<ReadOnlyMemory<byte>> CallAsync(PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
        WithTimeoutAsync(method, token => peer.CallAsync(group, method, request, token), cancellationToken);

    private async Task<T> WithTimeoutAsync<T>(PeerMethod method, Func<CancellationToken, Task<T>> wait, CancellationToken cancellationToken)
    {
        using CancellationTokenSource deadline = new(options.CallTimeout, time);
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, deadline.Token);
        try
        {
            return await wait(linked.Token).ConfigureAwait(false);
        }
        catch (OperationCanceledException e) when (deadline.IsCancellationRequested && !cancellationToken.IsCancellationRequested)
        {
            string sender = peer is RemoteSitePeer ? "The sender" : $"Node {peer.NodeId}";
            throw new TimeoutException(
                $"{sender} did not answer {method} of group {group} within {options.CallTimeout.TotalSeconds} s.", e);
        }
    }
}

/// <param name="File">The file's zero-based index in the manifest.</param>
internal readonly record struct SnapshotChunk(int File, long Offset, int Count);
