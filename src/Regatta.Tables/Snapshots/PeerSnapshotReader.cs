using Regatta.Core;
using Regatta.Transport;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Reads from a snapshot that another node of this site holds. After a reset or a restart, a follower site may reach any of our nodes. Each
/// node has different files, so the download would otherwise start over.
/// </summary>
internal static class PeerSnapshotReader
{
    private static readonly TimeSpan ReadTimeout = TimeSpan.FromSeconds(10);

    /// <summary>Passes an encoded <see cref="SnapshotReadRequest"/> to all peers, because it does not name the snapshot's node.</summary>
    /// <returns>The first reply with data, or <see cref="SnapshotReadReply.Gone"/> if there is none in time.</returns>
    public static async Task<ReadOnlyMemory<byte>> ReadAsync(
        IEnumerable<IPeer> peers, long group, ReadOnlyMemory<byte> request, TimeProvider time, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = new();
        using TimeLimit timeout = new(ReadTimeout, time, cancellationToken, cancellation.Token);
        ReadOnlyMemory<byte> result = SnapshotReadReply.Gone;
        await Task.WhenAll(peers.Where(static peer => peer.IsConnected).Select(ReadFromPeerAsync)).ConfigureAwait(false);
        cancellationToken.ThrowIfCancellationRequested();
        return result;

        async Task ReadFromPeerAsync(IPeer peer)
        {
            try
            {
                ReadOnlyMemory<byte> reply =
                    await peer.CallAsync(group, PeerMethod.SnapshotRead, request, timeout.Token).ConfigureAwait(false);
                if (SnapshotReadReply.IsGone(reply.Span))
                    return;
                result = reply;
                await cancellation.CancelAsync().ConfigureAwait(false);
            }
            catch (Exception e) when (e is IOException or OperationCanceledException)
            {
                // If this peer has the snapshot but cannot read it, the caller is better off with a new one from this node.
            }
        }
    }
}
