using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;

namespace Regatta.Raft.DotNext;

/// <summary>
/// One group's heartbeat within a batched message. It is a compact form of an empty AppendEntries. It omits prevLogTerm, which always
/// equals <c>Term</c> because a leader's log ends with an entry of its own term.
/// </summary>
/// <param name="LastIndex">The index of the leader's last entry (prevLogIndex).</param>
internal readonly record struct Heartbeat(long Group, long Term, long LastIndex, long Commit)
{
    private const int FieldCount = 4;

    public static byte[] Encode(IEnumerable<Heartbeat> heartbeats) => PeerMessageCodec.EncodeNumbers(
        [.. heartbeats.SelectMany(static heartbeat => (long[])[heartbeat.Group, heartbeat.Term, heartbeat.LastIndex, heartbeat.Commit])]);

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static Heartbeat[] Decode(ReadOnlyMemory<byte> message) =>
        [.. PeerMessageCodec.DecodeRows(message, FieldCount)
            .Select(static row => new Heartbeat(row[0], TermBound.Validate(row[1]), row[2], row[3]))];

    public AppendRequest ToRequest() => new(Term, LastIndex, Term, Commit, []);
}

/// <param name="Term">
/// The follower's term, or 0 if the group could not answer because it is busy, stopping, or not running on that node.
/// </param>
/// <param name="IsAccepted">The follower accepts the sender as leader and has the leader's last entry.</param>
internal readonly record struct HeartbeatReply(long Term, bool IsAccepted)
{
    private const int FieldCount = 2;

    public static HeartbeatReply Of(in AppendReply reply) => new(reply.Term, reply.Result != HeartbeatResult.Rejected);

    public static byte[] Encode(IEnumerable<HeartbeatReply> replies) =>
        PeerMessageCodec.EncodeNumbers([.. replies.SelectMany(static reply => (long[])[reply.Term, reply.IsAccepted ? 1 : 0])]);

    /// <exception cref="InvalidDataException">The message is malformed, or does not have one reply per heartbeat.</exception>
    public static HeartbeatReply[] Decode(ReadOnlyMemory<byte> message, int count)
    {
        HeartbeatReply[] replies = [.. PeerMessageCodec.DecodeRows(message, FieldCount)
            .Select(static row => new HeartbeatReply(row[0], row[1] == 1))];
        if (replies.Length != count)
            throw new InvalidDataException($"A message between nodes answers {replies.Length} heartbeats, and there were {count}.");
        return replies;
    }
}
