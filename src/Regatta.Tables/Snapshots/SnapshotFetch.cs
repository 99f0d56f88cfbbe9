using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Microsoft.Win32.SafeHandles;
using Regatta.Core;
using Regatta.Security.Connections;
using Regatta.Storage;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;
using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Downloads a table's snapshot from another node. An interrupted download resumes where it stopped, even from a different node that has
/// the same files. Calls to <c>RunAsync</c> must not overlap. They block on disk I/O, so run each in its own task.
/// </summary>
/// <param name="incarnation">A snapshot of a different incarnation is refused before the download.</param>
internal sealed partial class SnapshotFetch(
    SnapshotDownloadPaths paths, long group, Incarnation incarnation, SnapshotFetchOptions options, TimeProvider time,
    ILogger<SnapshotFetch> logger)
{
    private readonly SnapshotDownloadFiles _files = new(paths);

    public static Backoff NewBackoff() => new(TimeSpan.FromMilliseconds(100), TimeSpan.FromSeconds(2), Random.Shared);

    /// <exception cref="PeerUnavailableException">The other node is unreachable; call again.</exception>
    /// <exception cref="PeerCallException">The other node answered with an error; call again.</exception>
    /// <exception cref="SnapshotUnavailableException">The other node cannot supply a snapshot now; call again later.</exception>
    /// <exception cref="TimeoutException">A call was not answered in time; call again.</exception>
    /// <exception cref="InvalidDataException">
    /// The received data is repeatedly damaged or malformed, or belongs to a different incarnation of the table.
    /// </exception>
    /// <exception cref="IOException">This node's disk cannot be written, or has too little space.</exception>
    public async Task<FetchedSnapshot> RunAsync(IPeer peer, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        SnapshotRpcClient client = new(peer, group, options, time);
        SnapshotManifest? manifest = _files.ReadManifest();
        if (manifest is not null && (!request.IsMetBy(manifest) || manifest.Applied.Incarnation != incarnation))
            manifest = null;
        for (int reopenCount = 0; ; reopenCount++)
        {
            if (request.IsContent)
                request = request with { MaxBytes = Math.Max(0, GetMaxBytes(_files.Bytes)) };
            if (request.IsContent || !request.IsCompacted)
                manifest ??= await OpenAsync(client, peer.NodeId, request, cancellationToken).ConfigureAwait(false);
            // The stored manifest of a snapshot that is too large spares the other node from creating it again at each attempt.
            if (manifest is null || manifest.Bytes > GetMaxBytes(_files.Bytes))
                manifest = await OpenCompactedAsync(client, peer.NodeId, request, manifest, cancellationToken).ConfigureAwait(false);
            if (await DownloadAsync(client, peer.NodeId, manifest, cancellationToken).ConfigureAwait(false))
                break;
            LogGone(group, manifest.Id, peer.NodeId);
            manifest = null;
            if (reopenCount == options.MaxFetchRestarts)
                throw new SnapshotUnavailableException(
                    SnapshotRefusal.Gone, $"Group {group}: node {peer.NodeId} deletes its snapshots before they can be read.");
        }

        using (options.DiskTimer?.Start())
            _files.SyncDirectories();
        LogFetched(group, manifest.Id, manifest.Applied.Index, manifest.Bytes);
        await CloseAsync(client, manifest.Id, cancellationToken).ConfigureAwait(false);
        await Task.Run(() => Verify(manifest), cancellationToken).ConfigureAwait(false);
        return new FetchedSnapshot(group, paths, manifest.Applied, manifest.LeaderTerm, StagedSnapshotHash.ComputeHash(manifest));
    }

    /// <summary>
    /// Checks every block. The manifest's hashes show only that the files are the sender's, which can be damaged after its own check.
    /// </summary>
    private void Verify(SnapshotManifest manifest)
    {
        try
        {
            TableFileVerifier.Verify(paths.CompleteFilesDirectory);
        }
        catch (StorageCorruptionException e)
        {
            paths.Remove();
            throw new InvalidDataException($"The snapshot {manifest.Applied} is damaged, and cannot be opened: {e.Message}", e);
        }
        catch (StorageException e)
        {
            throw new IOException(e.Message, e);
        }
    }

    private async Task<SnapshotManifest> OpenAsync(
        SnapshotRpcClient client, long node, SnapshotOpenRequest request, CancellationToken cancellationToken)
    {
        SnapshotOpenReply reply = await client.OpenAsync(request, cancellationToken).ConfigureAwait(false);
        if (reply.Status == SnapshotOpenStatus.Busy)
            throw new SnapshotUnavailableException(
                SnapshotRefusal.Busy, $"Group {group}: node {node} is already sending the maximum number of snapshots.");
        if (reply.Manifest is null && request.IsContent)
            throw new SnapshotDeclinedException($"Group {group}: node {node} does not send the table without its history.");
        if (reply.Manifest is not { } manifest || !request.IsMetBy(manifest))
            throw new SnapshotUnavailableException(SnapshotRefusal.Behind,
                $"Group {group}: node {node} has not reached index {request.MinIndex} and revision {request.MinRevision} itself.");
        if (manifest.Applied.Incarnation != incarnation)
            throw new InvalidDataException(
                $"Group {group}: node {node} has the table in incarnation {manifest.Applied.Incarnation}, and it should be {incarnation} "
                + "(a table gets a new incarnation when it is recreated).");
        using (options.DiskTimer?.Start(_files.Bytes))
            _files.Prepare(manifest);
        LogBegun(group, manifest.Id, manifest.Applied.Index, node, manifest.Files.Count, manifest.Bytes);
        return manifest;
    }

    /// <param name="fullManifest">The snapshot that does not fit, or null if none was asked for.</param>
    private async Task<SnapshotManifest> OpenCompactedAsync(
        SnapshotRpcClient client, long node, SnapshotOpenRequest request, SnapshotManifest? fullManifest,
        CancellationToken cancellationToken)
    {
        long maxBytes = GetMaxBytes(_files.Bytes);
        if (maxBytes <= 0 || !options.AcceptsWithoutHistory || (request.StagedHash != 0 && !request.IsCompacted))
            throw TooLargeError(fullManifest);
        try
        {
            return await OpenAsync(client, node, request with
            {
                StagedHash = request.IsCompacted ? request.StagedHash : SnapshotOpenRequest.CompactedSentinelHash,
                MaxBytes = maxBytes,
            }, cancellationToken)
                .ConfigureAwait(false);
        }
        catch (IOException e) when (e is not (SyncFailedException or SnapshotDeclinedException))
        {
            throw TooLargeError(fullManifest, e);
        }
    }

    /// <returns>False if the serving node has deleted the snapshot.</returns>
    private async Task<bool> DownloadAsync(
        SnapshotRpcClient client, long node, SnapshotManifest manifest, CancellationToken cancellationToken)
    {
        Dictionary<string, int> failuresByFile = [];
        // Check that the snapshot fits on disk before listing its chunks. For an oversized snapshot, the list itself would be huge.
        ThrowIfTooLarge(manifest, _files.Bytes);
        while (true)
        {
            List<SnapshotChunk> missing = [];
            for (int i = 0; i < manifest.Files.Count; i++)
            {
                if (!_files.IsComplete(manifest.Files[i]))
                    AddMissingChunks(manifest.Files[i], i, missing);
            }

            if (missing.Count == 0)
                return true;
            await foreach (string? file in DownloadChunksAsync(client, manifest, missing, cancellationToken).ConfigureAwait(false))
            {
                if (file is null)
                    return false;
                int failureCount = failuresByFile[file] = failuresByFile.GetValueOrDefault(file) + 1;
                LogDamaged(group, file, manifest.Id, node);
                if (failureCount <= options.MaxCorruptionRetries)
                    continue;
                // Forget this snapshot. The next attempt would otherwise resume it, whichever node it asks.
                File.Delete(paths.ManifestPath);
                throw new InvalidDataException(
                    $"Group {group}: file {file} of the snapshot of node {node} was fetched {failureCount} times and never had "
                        + "the hash that the node gave. Check the disks of both nodes.");
            }
        }
    }

    private long GetMaxBytes(long fetchedBytes) =>
        options.GetSnapshotDiskBudget?.Invoke(fetchedBytes) ?? (fetchedBytes + FreeSpace.BytesAvailable(paths.Root));

    private void ThrowIfTooLarge(SnapshotManifest manifest, long fetchedBytes)
    {
        if (manifest.Bytes > GetMaxBytes(fetchedBytes))
            throw TooLargeError(manifest);
    }

    // The text leaves out the free space, because each new text is logged.
    private IOException TooLargeError(SnapshotManifest? manifest, Exception? cause = null) => new(
        $"Group {group}: a snapshot{(manifest is null ? "" : $" of {manifest.Bytes >> 20} MiB")} does not fit on "
            + $"{options.DiskDescription}. Free disk space, or make the table smaller.",
        cause);

    /// <summary>An empty or fully downloaded file gets one zero-length chunk, so that it is still verified.</summary>
    private void AddMissingChunks(SnapshotFile file, int fileIndex, List<SnapshotChunk> missing)
    {
        long localBytes = _files.GetDownloadedBytes(file);
        long offset = localBytes > file.Bytes ? 0 : localBytes;
        do
        {
            int count = (int)Math.Min(options.MaxChunkBytes, file.Bytes - offset);
            missing.Add(new SnapshotChunk(fileIndex, offset, count));
            offset += count;
        }
        while (offset < file.Bytes);
    }

    /// <summary>Fetches and writes the chunks, and verifies each file's hash after its last chunk.</summary>
    /// <returns>The names of files with a wrong hash. A null item means that the serving node has deleted the snapshot.</returns>
    private async IAsyncEnumerable<string?> DownloadChunksAsync(
        SnapshotRpcClient client, SnapshotManifest manifest, List<SnapshotChunk> chunks,
        [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        IAsyncEnumerator<ReadOnlyMemory<byte>?> replies = client
            .ReadAsync(manifest.Id, chunks.Where(chunk => chunk.Count > 0), cancellationToken)
            .GetAsyncEnumerator(cancellationToken);
        SafeFileHandle? part = null;
        long fetchedBytes = manifest.Bytes - chunks.Sum(static chunk => (long)chunk.Count);
        try
        {
            foreach (SnapshotChunk chunk in chunks)
            {
                // Other tables and programs use the disk meanwhile.
                ThrowIfTooLarge(manifest, fetchedBytes);
                fetchedBytes += chunk.Count;
                SnapshotFile file = manifest.Files[chunk.File];
                using (options.DiskTimer?.Start())
                    part ??= _files.OpenPartialFile(file, chunk.Offset);
                for (int written = 0; written < chunk.Count;)
                {
                    await replies.MoveNextAsync().ConfigureAwait(false);
                    if (replies.Current is not { } bytes)
                    {
                        yield return null;
                        yield break;
                    }

                    using (options.DiskTimer?.Start(bytes.Length))
                        await RandomAccess.WriteAsync(part, bytes, chunk.Offset + written, cancellationToken).ConfigureAwait(false);
                    written += bytes.Length;
                }

                if (chunk.Offset + chunk.Count < file.Bytes)
                    continue;
                part.Dispose();
                part = null;
                bool isIntact;
                using (options.DiskTimer?.Start(file.Bytes))
                    isIntact = await Task.Run(() => _files.TryComplete(file, cancellationToken), cancellationToken).ConfigureAwait(false);
                if (!isIntact)
                    yield return file.Name;
            }
        }
        finally
        {
            part?.Dispose();
            await replies.DisposeAsync().ConfigureAwait(false);
        }
    }

    /// <summary>If this call fails, the serving node deletes the snapshot after a timeout.</summary>
    private async Task CloseAsync(SnapshotRpcClient client, Guid id, CancellationToken cancellationToken)
    {
        try
        {
            await client.CloseAsync(id, cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e) when (e is IOException or TimeoutException or InvalidDataException)
        {
            LogNotClosed(group, id, e);
        }
    }

    [LoggerMessage(
        Level = LogLevel.Information,
        Message = "Group {Group}: fetching snapshot {Snapshot} at index {Index} from node {Node}: {Files} files, {Bytes} bytes")]
    private partial void LogBegun(long group, Guid snapshot, long index, long node, int files, long bytes);

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group}: snapshot {Snapshot} at index {Index} fetched: {Bytes} bytes")]
    private partial void LogFetched(long group, Guid snapshot, long index, long bytes);

    [LoggerMessage(
        Level = LogLevel.Information, Message = "Group {Group}: snapshot {Snapshot} was deleted on node {Node}. Fetching another one")]
    private partial void LogGone(long group, Guid snapshot, long node);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Group {Group}: file {File} of snapshot {Snapshot} from node {Node} arrived damaged. Fetching it again")]
    private partial void LogDamaged(long group, string file, Guid snapshot, long node);

    [LoggerMessage(
        Level = LogLevel.Debug, Message = "Group {Group}: snapshot {Snapshot} could not be closed. Its node deletes it when it is idle")]
    private partial void LogNotClosed(long group, Guid snapshot, Exception cause);
}
