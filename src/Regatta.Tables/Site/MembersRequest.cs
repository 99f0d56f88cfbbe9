using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Tables.Site;

/// <summary>
/// The RPC that asks another node for the committed membership of a Raft group. A node needs it after fetching a snapshot.
/// </summary>
/// <remarks>
/// The request is a <see cref="PeerMethod.Site"/> call that carries a log index. The returned membership can be newer than the snapshot.
/// That is safe, because it is already committed.
/// </remarks>
internal static class MembersRequest
{
    private const byte Format = 2;
    private const int RequestBytes = 1 + sizeof(long);

    public static bool IsMembersRequest(ReadOnlyMemory<byte> request) => request.Length == RequestBytes;

    /// <param name="minCommit">The minimum commit index that the other node must have reached.</param>
    /// <returns>The group's members, or null if they are still the site's original nodes.</returns>
    /// <exception cref="IOException">The other node cannot be reached, or does not know the group's members yet.</exception>
    /// <exception cref="InvalidDataException">The answer is malformed.</exception>
    public static async Task<GroupMembers?> SendAsync(IPeer peer, long group, long minCommit, CancellationToken cancellationToken)
    {
        ReadOnlyMemory<byte> reply =
            await peer.CallAsync(group, PeerMethod.Site, PeerMessageCodec.EncodeNumbers(minCommit), cancellationToken)
                .ConfigureAwait(false);
        if (reply.Span is not [Format, ..])
            throw new InvalidDataException($"Node {peer.NodeId} has sent a malformed list of the members of group {group}");
        if (reply.Length == 1)
            return null;
        GroupMembers members = GroupMembers.Decode(reply[1..]);
        if (members.Membership.IsEmpty)
            throw new IOException($"Node {peer.NodeId} does not know the members of group {group} yet");
        return members;
    }

    /// <summary>
    /// Returns null if the members are still the site's original nodes. That answer does not list the nodes, so it causes an
    /// <c>IOException</c> if this node does not know them.
    /// </summary>
    public static async Task<GroupMembers?> SendAsync(
        IPeer peer, long group, long minCommit, SiteMembers site, CancellationToken cancellationToken)
    {
        GroupMembers? members = await SendAsync(peer, group, minCommit, cancellationToken).ConfigureAwait(false);
        if (members is null && site.InitialMembership.IsEmpty)
            throw new IOException($"Node {peer.NodeId} has not heard yet that the site's nodes have changed");
        return members;
    }

    /// <param name="members">The group's members, or null if they are still the site's original nodes.</param>
    /// <param name="commit">This node's commit index. The members are current as of that index.</param>
    /// <exception cref="IOException">This node's commit index is below the requested index.</exception>
    public static ReadOnlyMemory<byte> EncodeReply(ReadOnlyMemory<byte> request, GroupMembers? members, long commit)
    {
        if (PeerMessageCodec.DecodeNumber(request) > commit)
            throw new IOException("this node lags too far behind to know the current members");
        if (members is null)
            return new byte[] { Format };
        return (byte[])[Format, .. members.Encode()];
    }
}
