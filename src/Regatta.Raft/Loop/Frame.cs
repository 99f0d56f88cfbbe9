using System.Buffers;
using System.Buffers.Binary;
using System.Collections.Immutable;
using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

[Flags]
internal enum FrameFlags : byte
{
    None = 0,

    AckRequested = 1,

    /// <summary>Tells the receiver that some of its earlier frames never arrived.</summary>
    GapDetected = 2,
}

/// <summary>Lets nodes detect lost frames and restarts.</summary>
/// <param name="SenderBootId">A random id that changes when the sender restarts.</param>
/// <param name="Sequence">The frame's sequence number; it increases by one, so a gap shows lost frames.</param>
/// <param name="AckedSession">
/// The receiver's <c>SenderBootId</c> as last seen by the sender, or 0 if the sender has not received a frame yet.
/// </param>
/// <param name="AckedSequence">
/// The acknowledgement: <c>Sequence</c> of the last frame from the receiver that the sender has processed.
/// </param>
internal readonly record struct FrameHeader(FrameFlags Flags, ulong SenderBootId, long Sequence, ulong AckedSession, long AckedSequence)
{
    public const int EncodedBytes = 2 + (4 * sizeof(long));
}

/// <summary>
/// One item in a <c>Frame</c>. It is either a group's Raft message with its log entries, or a notice that the sender has just started its
/// replica of the group.
/// </summary>
/// <param name="Message">
/// The Raft message, or null for a start notice. The notice implies that the replica missed any messages sent before it started.
/// </param>
/// <param name="NeedsReply">False if the message only updates the commit index and the leader needs no acknowledgement.</param>
internal readonly record struct FrameItem(long Group, Message? Message, byte[][] Records, bool NeedsReply);

/// <summary>A batch of Raft messages from one node to another, for any number of groups.</summary>
/// <remarks>
/// <para>
/// A frame is <c>[format u8 = 1][flags u8][the 4 numbers of FrameHeader]</c>, followed by its items. Numbers are little-endian, and 64 bits
/// wide unless stated otherwise.
/// </para>
/// <para>
/// Each item begins with <c>[group][kind u8]</c>. Kind 0 announces that the group has started on the sender, and has no more fields. Other
/// kinds continue with <c>[flags u8][term][index][log term][commit][count u32]</c>, and then <c>[term][length u32][content]</c> for each
/// entry.
/// </para>
/// <para>
/// If an entry changes the membership, the highest bit of its length is set, and <c>[voters][learners]</c> precedes its content.
/// </para>
/// </remarks>
internal sealed record Frame(FrameHeader Header, List<FrameItem> Items)
{
    private const byte Format = 1;
    private const byte StartNoticeKind = 0;
    private const uint MembershipEntryFlag = 1u << 31;
    private const byte GrantedFlag = 1;
    private const byte SenderIsMemberFlag = 2;
    private const byte NoReplyFlag = 4;

    public static void WriteHeader(Span<byte> target, in FrameHeader header)
    {
        target[0] = Format;
        target[1] = (byte)header.Flags;
        BinaryPrimitives.WriteUInt64LittleEndian(target[2..], header.SenderBootId);
        BinaryPrimitives.WriteInt64LittleEndian(target[10..], header.Sequence);
        BinaryPrimitives.WriteUInt64LittleEndian(target[18..], header.AckedSession);
        BinaryPrimitives.WriteInt64LittleEndian(target[26..], header.AckedSequence);
    }

    public static void WriteStartNotice(IBufferWriter<byte> target, long group)
    {
        Write(target, group);
        Write(target, StartNoticeKind);
    }

    /// <param name="needsReply">See <see cref="FrameItem"/>.</param>
    public static void WriteMessage(
        IBufferWriter<byte> target, long group, Message message, ReadOnlySpan<ReadOnlyMemory<byte>> contents, bool needsReply = true)
    {
        Write(target, group);
        Write(target, (byte)message.Kind);
        Write(target,
            (byte)((message.IsGrantedOrAccepted ? GrantedFlag : 0) | (message.IsMember ? SenderIsMemberFlag : 0)
                | (needsReply ? 0 : NoReplyFlag)));
        Write(target, message.Term);
        Write(target, message.Index);
        Write(target, message.LogTerm);
        Write(target, message.CommitIndex);
        Write(target, (uint)contents.Length);
        for (int i = 0; i < contents.Length; i++)
        {
            EntryHeader header = message.Entries[i];
            Write(target, header.Term);
            Write(target, (uint)contents[i].Length | (header.Membership.IsEmpty ? 0 : MembershipEntryFlag));
            if (!header.Membership.IsEmpty)
            {
                Write(target, (long)header.Membership.Voters.Bits);
                Write(target, (long)header.Membership.Learners.Bits);
            }

            contents[i].Span.CopyTo(target.GetSpan(contents[i].Length));
            target.Advance(contents[i].Length);
        }
    }

    /// <param name="toRecord">See <see cref="ConsensusLoopOptions.ToLogRecord"/>.</param>
    /// <exception cref="InvalidDataException">The frame is malformed.</exception>
    public static Frame Read(int from, int to, ReadOnlyMemory<byte> bytes, Func<long, ReadOnlyMemory<byte>, byte[]?> toRecord)
    {
        Reader reader = new(bytes);
        if (reader.ReadByte() != Format)
            throw new InvalidDataException("A message between nodes has an unknown format.");
        FrameHeader header = new(
            (FrameFlags)reader.ReadByte(), (ulong)reader.ReadInt64(), reader.ReadInt64(), (ulong)reader.ReadInt64(), reader.ReadInt64());
        List<FrameItem> items = new(reader.IsAtEnd ? 0 : 1);
        while (!reader.IsAtEnd)
            items.Add(ReadItem(ref reader, from, to, toRecord));
        return new Frame(header, items);
    }

    private static FrameItem ReadItem(ref Reader reader, int from, int to, Func<long, ReadOnlyMemory<byte>, byte[]?> toRecord)
    {
        long group = reader.ReadInt64();
        byte kind = reader.ReadByte();
        if (kind == StartNoticeKind)
            return new FrameItem(group, null, [], NeedsReply: true);
        if (!Enum.IsDefined((MessageKind)kind))
            throw new InvalidDataException($"A message between nodes has the unknown kind {kind}.");
        byte flags = reader.ReadByte();
        bool needsReply = (flags & NoReplyFlag) == 0;
        Message message = new((MessageKind)kind, from, to, TermBound.Validate(reader.ReadInt64()))
        {
            IsGrantedOrAccepted = (flags & GrantedFlag) != 0,
            IsMember = (flags & SenderIsMemberFlag) != 0,
            Index = reader.ReadIndex(),
            LogTerm = TermBound.Validate(reader.ReadInt64()),
            CommitIndex = reader.ReadIndex(),
        };
        uint count = reader.ReadUInt32();
        if (count == 0)
            return new FrameItem(group, message, [], needsReply);
        reader.EnsureAvailable((long)count * (sizeof(long) + sizeof(uint)));
        ImmutableArray<EntryHeader>.Builder headers = ImmutableArray.CreateBuilder<EntryHeader>((int)count);
        byte[][] records = new byte[count][];
        long previousTerm = message.LogTerm;
        for (uint i = 0; i < count; i++)
        {
            long term = reader.ReadInt64();
            if (term < previousTerm || term < 1 || term > message.Term)
                throw new InvalidDataException(
                    $"The leader of term {message.Term} sends an entry of term {term} after one of term {previousTerm}.");
            previousTerm = term;
            uint length = reader.ReadUInt32();
            Membership membership =
                (length & MembershipEntryFlag) == 0
                    ? default
                    : new(new NodeSet((ulong)reader.ReadInt64()), new NodeSet((ulong)reader.ReadInt64()));
            headers.Add(new EntryHeader(term, membership));
            // Validate the entry now, because an invalid entry that reached the log would stop the whole node.
            records[i] = toRecord(term, reader.ReadBytes((int)(length & ~MembershipEntryFlag)))
                ?? throw new InvalidDataException($"Entry {message.Index + 1 + i} of group {group} cannot be read.");
        }

        return new FrameItem(group, message with { Entries = headers.MoveToImmutable() }, records, needsReply);
    }

    private static void Write(IBufferWriter<byte> target, byte value)
    {
        target.GetSpan(1)[0] = value;
        target.Advance(1);
    }

    private static void Write(IBufferWriter<byte> target, uint value)
    {
        BinaryPrimitives.WriteUInt32LittleEndian(target.GetSpan(sizeof(uint)), value);
        target.Advance(sizeof(uint));
    }

    private static void Write(IBufferWriter<byte> target, long value)
    {
        BinaryPrimitives.WriteInt64LittleEndian(target.GetSpan(sizeof(long)), value);
        target.Advance(sizeof(long));
    }

    private ref struct Reader(ReadOnlyMemory<byte> buffer)
    {
        private ReadOnlyMemory<byte> _remaining = buffer;

        public readonly bool IsAtEnd => _remaining.IsEmpty;

        public readonly void EnsureAvailable(long length)
        {
            if (length > _remaining.Length)
                throw new InvalidDataException("A message between nodes is cut short.");
        }

        public ReadOnlyMemory<byte> ReadBytes(int length)
        {
            EnsureAvailable(length);
            ReadOnlyMemory<byte> bytes = _remaining[..length];
            _remaining = _remaining[length..];
            return bytes;
        }

        public byte ReadByte() => ReadBytes(1).Span[0];

        public uint ReadUInt32() => BinaryPrimitives.ReadUInt32LittleEndian(ReadBytes(sizeof(uint)).Span);

        public long ReadInt64() => BinaryPrimitives.ReadInt64LittleEndian(ReadBytes(sizeof(long)).Span);

        public long ReadIndex()
        {
            long index = ReadInt64();
            if (index >= 0)
                return index;
            throw new InvalidDataException($"A message between nodes has the index {index}.");
        }
    }
}
