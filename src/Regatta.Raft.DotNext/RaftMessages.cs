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

internal readonly record struct AppendRequest(
    long Term, long PreviousIndex, long PreviousTerm, long LeaderCommitIndex, ReceivedEntry[] Entries);

/// <summary>
/// Tells a follower to fetch a snapshot at <c>Index</c> or later, because the leader has compacted entries that the follower needs. This
/// message replaces Raft's InstallSnapshot, but carries no snapshot data.
/// </summary>
internal readonly record struct SnapshotNotice(long Term, long Index, long SnapshotTerm);

/// <param name="LastIndex">
/// If accepted: the last index that the follower has. If refused: a hint for the index after which to retry.
/// </param>
internal readonly record struct AppendReply(long Term, HeartbeatResult Result, long LastIndex);

/// <summary>Malformed bytes cause an <see cref="InvalidDataException"/>.</summary>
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
        PeerMessageCodec.EncodeNumbers(vote.Term, vote.LastIndex, vote.LastTerm, vote.IsTransfer ? 1 : 0);

    public static VoteRequest DecodeVote(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessageCodec.ReadFixedBody(message, 4);
        return new VoteRequest(
            TermBound.Validate(PeerMessageCodec.ReadNumberAt(body, 0)), PeerMessageCodec.ReadNumberAt(body, 1),
            PeerMessageCodec.ReadNumberAt(body, 2), PeerMessageCodec.ReadNumberAt(body, 3) == 1);
    }

    public static byte[] Encode(in SnapshotNotice notice) => PeerMessageCodec.EncodeNumbers(notice.Term, notice.Index, notice.SnapshotTerm);

    public static SnapshotNotice DecodeSnapshot(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessageCodec.ReadFixedBody(message, 3);
        return new SnapshotNotice(TermBound.Validate(PeerMessageCodec.ReadNumberAt(body, 0)), PeerMessageCodec.ReadNumberAt(body, 1),
            PeerMessageCodec.ReadNumberAt(body, 2));
    }

    public static byte[] Encode(in AppendReply reply) => PeerMessageCodec.EncodeNumbers(reply.Term, (long)reply.Result, reply.LastIndex);

    public static AppendReply DecodeAppendReply(ReadOnlyMemory<byte> message)
    {
        ReadOnlySpan<byte> body = PeerMessageCodec.ReadFixedBody(message, 3);
        return new AppendReply(TermBound.Validate(PeerMessageCodec.ReadNumberAt(body, 0)), DecodeResult(
            PeerMessageCodec.ReadNumberAt(body, 1)), PeerMessageCodec.ReadNumberAt(body, 2));
    }

    /// <summary>
    /// Encodes the reply to a vote or pre-vote request. For a vote, <c>vote</c> is 1 if granted and 0 if refused. For a pre-vote, it is a
    /// <see cref="PreVoteResult"/>.
    /// </summary>
    public static byte[] EncodeVoteReply(long term, long vote) => PeerMessageCodec.EncodeNumbers(term, vote);

    public static (long Term, long Vote) DecodeVoteReply(ReadOnlyMemory<byte> message)
    {
        (long term, long vote) = PeerMessageCodec.DecodePair(message);
        return (TermBound.Validate(term), vote);
    }

    public static byte[] EncodeAppend<TEntry, TList>(long term, TList entries, long previousIndex, long previousTerm, long commit)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        int length = 1 + (5 * sizeof(long));
        for (int i = 0; i < entries.Count; i++)
            length += EntryOverhead + LogRecord.ContentBytes(GetPayload(entries[i]).Length);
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
            ReadOnlySpan<byte> payload = GetPayload(entry).Span;
            int bytes = LogRecord.ContentBytes(payload.Length);
            BinaryPrimitives.WriteUInt32LittleEndian(rest, (uint)bytes);
            LogRecord.WriteContent(rest.Slice(EntryOverhead, bytes), entry.Term, entry.IsConfiguration, payload);
            rest = rest[(EntryOverhead + bytes)..];
        }

        return message;
    }

    public static AppendRequest DecodeAppend(ReadOnlyMemory<byte> message)
    {
        const int HeaderBytes = 1 + (5 * sizeof(long));
        if (message.Length < HeaderBytes)
            throw PeerMessageCodec.Malformed("it is too short");
        ReadOnlySpan<byte> header = PeerMessageCodec.ReadBody(message.Span);
        long count = PeerMessageCodec.ReadNumberAt(header, 4);
        if (count < 0 || count > (message.Length - HeaderBytes) / (EntryOverhead + LogRecord.ContentBytes(0)))
            throw PeerMessageCodec.Malformed($"{count} entries are announced in {message.Length} bytes");
        long term = TermBound.Validate(PeerMessageCodec.ReadNumberAt(header, 0));
        ReceivedEntry[] entries = new ReceivedEntry[count];
        int offset = HeaderBytes;
        for (int i = 0; i < entries.Length; i++)
        {
            entries[i] = ReadEntry(message, ref offset);
            if (entries[i].Term > term)
                throw PeerMessageCodec.Malformed($"the leader of term {term} sends an entry of term {entries[i].Term}");
        }

        if (offset != message.Length)
            throw PeerMessageCodec.Malformed($"{message.Length - offset} bytes are left after the last entry");
        return new AppendRequest(term, PeerMessageCodec.ReadNumberAt(header, 1), PeerMessageCodec.ReadNumberAt(header, 2),
            PeerMessageCodec.ReadNumberAt(header, 3), entries);
    }

    private static ReadOnlyMemory<byte> GetPayload<TEntry>(TEntry entry)
        where TEntry : IRaftLogEntry
    {
        if (!entry.TryGetMemory(out ReadOnlyMemory<byte> payload))
            throw new InvalidOperationException("An entry of the log has no bytes.");
        return payload;
    }

    private static ReceivedEntry ReadEntry(ReadOnlyMemory<byte> message, ref int offset)
    {
        if (message.Length - offset < EntryOverhead)
            throw PeerMessageCodec.Malformed("an entry is truncated");
        uint bytes = BinaryPrimitives.ReadUInt32LittleEndian(message.Span[offset..]);
        offset += EntryOverhead;
        if (bytes > message.Length - offset || bytes < LogRecord.ContentBytes(0))
            throw PeerMessageCodec.Malformed("an entry is truncated");
        ReadOnlyMemory<byte> record = message.Slice(offset, (int)bytes);
        offset += (int)bytes;
        if (!LogRecord.HasKnownFormat(record.Span))
            throw PeerMessageCodec.Malformed("an entry has an unknown format");
        return new ReceivedEntry(record);
    }

    private static HeartbeatResult DecodeResult(long number)
    {
        if (number is >= 0 and <= byte.MaxValue && Enum.IsDefined((HeartbeatResult)number))
            return (HeartbeatResult)number;
        throw PeerMessageCodec.Malformed($"result {number} is unknown");
    }
}
