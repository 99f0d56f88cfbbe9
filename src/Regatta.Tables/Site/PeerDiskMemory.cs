using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// Remembers how far the disks of the site's other nodes have come, and answers their <see cref="RollbackCheck"/>. Thread-safe.
/// </summary>
/// <remarks>
/// The request is a <see cref="PeerMethod.Site"/> call for group 0, with a disk's id and its new position, or 0 if the node only asks. The
/// reply is the position that was remembered until then, or 0. A node of 1.0.0-rc.3 replies with its <see cref="NodeSiteInfo"/> instead.
/// </remarks>
/// <param name="file">Maps a disk's id to its position, tagged with its node.</param>
internal sealed class PeerDiskMemory(PositionFile file)
{
    /// <summary>The position of a disk whose node has since used another one. No state of that disk is current.</summary>
    private const long Replaced = long.MaxValue;

    private const int MaxReplacedDisksPerNode = 32;

    private readonly Lock _gate = new();

    /// <returns>The position that the peer had remembered, or 0 if it knows none or runs a version without this memory.</returns>
    /// <exception cref="PeerUnavailableException">The peer cannot be reached.</exception>
    public static async Task<long> ExchangeAsync(IPeer peer, long diskId, long position, CancellationToken cancellationToken)
    {
        try
        {
            byte[] request = PeerMessageCodec.EncodeNumbers(diskId, position);
            ReadOnlyMemory<byte> reply = await peer.CallAsync(0, PeerMethod.Site, request, cancellationToken).ConfigureAwait(false);
            return PeerMessageCodec.DecodeNumber(reply);
        }
        catch (Exception e) when (e is PeerCallException or InvalidDataException)
        {
            return 0;
        }
    }

    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    public ReadOnlyMemory<byte> Handle(long fromNode, ReadOnlyMemory<byte> request)
    {
        (long diskId, long position) = PeerMessageCodec.DecodePair(request);
        lock (_gate)
        {
            long remembered = file.Find(diskId)?.Position ?? 0;
            if (position > 0)
                file.Set(diskId, new TaggedPosition(position, fromNode));
            if (position > 0 && remembered is 0 or Replaced)
                MarkOtherDisksReplaced(fromNode, diskId);
            return PeerMessageCodec.EncodeNumbers(remembered);
        }
    }

    private void MarkOtherDisksReplaced(long node, long currentId)
    {
        long[] others =
        [
            .. file.List().Where(disk => disk.Value.Tag == node && disk.Key != currentId)
                .OrderBy(static disk => disk.Value.Position).Select(static disk => disk.Key),
        ];
        foreach (long id in others.Take(MaxReplacedDisksPerNode))
            file.Set(id, new TaggedPosition(Replaced, node));
        foreach (long id in others.Skip(MaxReplacedDisksPerNode))
            file.Remove(id);
    }
}
