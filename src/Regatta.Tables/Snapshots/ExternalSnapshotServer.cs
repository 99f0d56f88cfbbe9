using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Serves files from outside the cluster, such as a backup, through the snapshot protocol, so that
/// <see cref="Hosting.IGroupHost.StageRemoteSnapshotAsync"/> can fetch them as if from another site.
/// </summary>
/// <param name="read">Reads a byte range, given the index of the file in the manifest, an offset and a count. Called concurrently.</param>
public sealed class ExternalSnapshotServer(
    SnapshotManifest manifest, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> read)
{
    /// <summary>Can be passed as a <see cref="RemoteSnapshotRpc"/>.</summary>
    public async Task<ReadOnlyMemory<byte>> HandleAsync(byte call, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        switch ((PeerMethod)call)
        {
            case PeerMethod.SnapshotOpen:
                return new SnapshotOpenReply(SnapshotOpenStatus.Ready, manifest).Encode();
            case PeerMethod.SnapshotClose:
                return SnapshotCloseRequest.Reply;
            default:
                SnapshotReadRequest chunk = SnapshotReadRequest.Decode(request.Span);
                // If the id differs, the caller is trying to resume the download of an earlier snapshot. Reply that it is gone, so that the
                // caller opens the current snapshot instead.
                if (chunk.SnapshotId != manifest.Id)
                    return SnapshotReadReply.Gone;
                ReadOnlyMemory<byte> bytes =
                    await read(chunk.FileIndex, chunk.Offset, chunk.Count, cancellationToken).ConfigureAwait(false);
                if (bytes.Length != chunk.Count)
                    throw new InvalidDataException(
                        $"Requested {chunk.Count} bytes of file '{manifest.Files[chunk.FileIndex].Name}' at offset {chunk.Offset}, "
                            + $"but received {bytes.Length}.");
                byte[] reply = SnapshotReadReply.Allocate(chunk.Count);
                bytes.CopyTo(SnapshotReadReply.GetPayload(reply));
                SnapshotReadReply.WriteChecksum(reply);
                return reply;
        }
    }
}
