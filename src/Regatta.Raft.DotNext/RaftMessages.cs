using System.Buffers.Binary;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <summary>Raft's RequestVote, also used for pre-votes: term, lastLogIndex, lastLogTerm.</summary>
/// <param name="IsTransfer">
/// The leader requested this election (leadership transfer), so nodes vote even if they still hear from the leader.
/// </param>
internal readonly record struct VoteRequest(long Term, long LastIndex, long LastTerm, bool IsTransfer);

/// <summary>Raft's AppendEntries request: term, prevLogIndex, prevLogTerm, leaderCommit, and the entries, if any.</summary>
internal readonly record struct AppendRequest(long Term, long PreviousIndex, long PreviousTerm, long Commit, ReceivedEntry[] Entries);

/// <summary>
/// Tells a follower to fetch a snapshot at <c>Index</c> or later, because the leader has compacted entries that the follower needs. This
/// message replaces Raft's InstallSnapshot, but carries no snapshot data.
/// </summary>
internal readonly record struct SnapshotNotice(long Term, long Index, long IndexTerm);

/// <summary>A follower's reply to an <c>AppendRequest</c> or a <c>SnapshotNotice</c>.</summary>
/// <param name="LastIndex">
/// If accepted: the last index that the follower has. If refused: a hint for the index after which to retry.
/// </param>
internal readonly record struct AppendReply(long Term, HeartbeatResult Result, long LastIndex);

/// <summary>Encodes and decodes the DotNext engine's Raft messages. Malformed bytes cause an <see cref="InvalidDataException"/>.</summary>
/// <remarks>
/// Layout: <c>[format u8 = 1]</c>, then the fields as i64 LE in declaration order. An <c>AppendRequest</c> ends with
/// <c>[entry count i64 LE]</c> and, per entry, <c>[length u32 LE][record without its checksum]</c>. The receiver computes the checksum
/// itself, see <see cref="LogRecord"/>.
/// </remarks>
internal static class RaftMessages
{
    private const byte Format = 1;
    private const int EntryOverhead = sizeof(uint);

    public static byte[] Encode(in VoteRequest vote) =>
        PeerMessages.Numbers(vote.Term, vote.LastIndex, vote.LastTerm, vote.IsTransfer ? 1 : 0);

    public static VoteRequest DecodeVote(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessages.Whole(message, 4);
        return new VoteRequest(
            TermBound.Checked(PeerMessages.At(body, 0)), PeerMessages.At(body, 1), PeerMessages.At(body, 2), PeerMessages.At(body, 3) == 1);
    }

    public static byte[] Encode(in SnapshotNotice notice) => PeerMessages.Numbers(notice.Term, notice.Index, notice.IndexTerm);

    public static SnapshotNotice DecodeSnapshot(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessages.Whole(message, 3);
        return new SnapshotNotice(TermBound.Checked(PeerMessages.At(body, 0)), PeerMessages.At(body, 1), PeerMessages.At(body, 2));
    }

    public static byte[] Encode(in AppendReply reply) => PeerMessages.Numbers(reply.Term, (long)reply.Result, reply.LastIndex);

    public static AppendReply DecodeAppendReply(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessages.Whole(message, 3);
        return new AppendReply(TermBound.Checked(PeerMessages.At(body, 0)), Outcome(PeerMessages.At(body, 1)), PeerMessages.At(body, 2));
    }

    /// <summary>
    /// Encodes the reply to a vote or pre-vote request. For a vote, <c>answer</c> is 1 if granted and 0 if refused. For a pre-vote, it is a
    /// <see cref="PreVoteResult"/>.
    /// </summary>
    public static byte[] EncodeVoteReply(long term, long answer) => PeerMessages.Numbers(term, answer);

    public static (long Term, long Answer) DecodeVoteReply(ReadOnlyMemory<byte> message)
    {
        (long term, long answer) = PeerMessages.DecodePair(message);
        return (TermBound.Checked(term), answer);
    }

    public static byte[] EncodeAppend<TEntry, TList>(long term, TList entries, long previousIndex, long previousTerm, long commit)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        int length = 1 + (5 * sizeof(long));
        for (int i = 0; i < entries.Count; i++)
            length += EntryOverhead + LogRecord.BytesWithoutChecksum(PayloadOf(entries[i]).Length);
        byte[] message = GC.AllocateUninitializedArray<byte>(length);
        message[0] = Format;
        Span<byte> rest = message.AsSpan(1);
        foreach (long number in (ReadOnlySpan<long>)[term, previousIndex, previousTerm, commit, entries.Count])
        {
            BinaryPrimitives.WriteInt64LittleEndian(rest, number);
            rest = rest[sizeof(long)..];
        }

        for (int i = 0; i < entries.Count; i++)
        {
            TEntry entry = entries[i];
            ReadOnlySpan<byte> payload = PayloadOf(entry).Span;
            int bytes = LogRecord.BytesWithoutChecksum(payload.Length);
            BinaryPrimitives.WriteUInt32LittleEndian(rest, (uint)bytes);
            LogRecord.WriteWithoutChecksum(rest.Slice(EntryOverhead, bytes), entry.Term, entry.IsConfiguration, payload);
            rest = rest[(EntryOverhead + bytes)..];
        }

        return message;
    }

    public static AppendRequest DecodeAppend(ReadOnlyMemory<byte> message)
    {
        const int Head = 1 + (5 * sizeof(long));
        ReadOnlySpan<byte> head =
            message.Length >= Head ? PeerMessages.Checked(message.Span) : throw PeerMessages.Malformed("it is too short");
        long count = PeerMessages.At(head, 4);
        if (count < 0 || count > (message.Length - Head) / (EntryOverhead + LogRecord.BytesWithoutChecksum(0)))
            throw PeerMessages.Malformed($"{count} entries are announced in {message.Length} bytes");
        long term = TermBound.Checked(PeerMessages.At(head, 0));
        ReceivedEntry[] entries = new ReceivedEntry[count];
        int offset = Head;
        for (int i = 0; i < entries.Length; i++)
        {
            entries[i] = ReadEntry(message, ref offset);
            if (entries[i].Term > term)
                throw PeerMessages.Malformed($"the leader of term {term} sends an entry of term {entries[i].Term}");
        }

        if (offset != message.Length)
            throw PeerMessages.Malformed($"{message.Length - offset} bytes are left after the last entry");
        return new AppendRequest(term, PeerMessages.At(head, 1), PeerMessages.At(head, 2), PeerMessages.At(head, 3), entries);
    }

    private static ReadOnlyMemory<byte> PayloadOf<TEntry>(TEntry entry)
        where TEntry : IRaftLogEntry =>
        entry.TryGetMemory(out ReadOnlyMemory<byte> payload)
            ? payload
            : throw new InvalidOperationException("An entry of the log has no bytes.");

    private static ReceivedEntry ReadEntry(ReadOnlyMemory<byte> message, ref int offset)
    {
        if (message.Length - offset < EntryOverhead)
            throw PeerMessages.Malformed("an entry is truncated");
        uint bytes = BinaryPrimitives.ReadUInt32LittleEndian(message.Span[offset..]);
        offset += EntryOverhead;
        if (bytes > message.Length - offset || bytes < LogRecord.BytesWithoutChecksum(0))
            throw PeerMessages.Malformed("an entry is truncated");
        ReadOnlyMemory<byte> record = message.Slice(offset, (int)bytes);
        offset += (int)bytes;
        return LogRecord.HasKnownFormat(record.Span)
            ? new ReceivedEntry(record)
            : throw PeerMessages.Malformed("an entry has an unknown format");
    }

    private static HeartbeatResult Outcome(long number) =>
        number is >= 0 and <= byte.MaxValue && Enum.IsDefined((HeartbeatResult)number)
            ? (HeartbeatResult)number
            : throw PeerMessages.Malformed($"result {number} is unknown");
}
