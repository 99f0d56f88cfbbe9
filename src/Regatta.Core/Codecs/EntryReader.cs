using System.Diagnostics.CodeAnalysis;

namespace Regatta.Core.Codecs;

/// <summary>
/// Reads the commands of one Raft entry in order. Keys and values are slices of the payload, which must not change while they are used. An
/// empty payload is an entry without commands.
/// </summary>
/// <remarks>
/// Every reading member throws <see cref="InvalidDataException"/> if the payload is truncated, damaged or of an unknown format.
/// </remarks>
public ref struct EntryReader
{
    private ByteReader _reader;
    private int _readCount;
    private CommandOrigin? _origin;

    public EntryReader(ReadOnlyMemory<byte> payload)
    {
        _reader = new ByteReader(payload, "Raft entry");
        if (payload.IsEmpty)
            return;
        byte format = _reader.ReadByte();
        if (format != EntryWriter.Format)
            throw _reader.CorruptionError($"format {format} is unknown");
        uint count = _reader.ReadUInt32();
        if (count > _reader.Remaining)
            throw _reader.CorruptionError($"{count} commands are announced in {_reader.Remaining} bytes");
        CommandCount = (int)count;
    }

    public int CommandCount { get; }

    public bool TryRead([NotNullWhen(true)] out TableCommand? command)
    {
        command = TryReadKind(out CommandKind kind) ? ReadBody(kind) : null;
        return command is not null;
    }

    /// <summary>
    /// Reads the remaining commands, and returns the highest revision that the table can reach by applying them. The actual revision can be
    /// lower, because not every command creates one.
    /// </summary>
    /// <param name="incarnation">Identifies the table that the entry will be applied to.</param>
    /// <param name="revision">The table's revision before the next command.</param>
    public long GetMaxRevisionAfter(Incarnation incarnation, long revision)
    {
        while (TryRead(out TableCommand? command))
            revision = After(revision, command);
        return revision;

        long After(long before, TableCommand next) => next switch
        {
            ReplicatedBatch batch => batch.Follows(incarnation, before) ? batch.Commands.Aggregate(before, AfterReplicated) : before,
            InstallCommand install when install.Advances(new AppliedState(0, 0, before, incarnation, default)) => install.Revision,
            InstallCommand => before,
            CompactCommand or GrantLeaseCommand or CheckpointLeasesCommand or MarkRetiringCommand => before,
            ReleaseCommand release => Math.Max(before, release.NewRevision),
            BreakCommand historyBreak => Math.Max(before, historyBreak.TargetRevision + StagedRevisionScheme.RevisionStride),
            EpochCommand => before + StagedRevisionScheme.RevisionStride,
            _ => before + 1,
        };

        // Unlike After, this must return the exact revision. A replicated batch applies only at the revision that it expects, so an
        // overestimate would make After treat the next batch as skipped.
        static long AfterReplicated(long before, TableCommand next) =>
            (next as ReleaseCommand)?.NewRevision ?? (next as BreakCommand)?.TargetRevision ?? before + 1;
    }

    /// <summary>
    /// Returns the entry's command if it installs a snapshot, and null otherwise. Other entries are ruled out cheaply, by checking a single
    /// byte.
    /// </summary>
    /// <exception cref="InvalidDataException">The payload is damaged, or other commands follow the install command.</exception>
    public static InstallCommand? ReadInstall(ReadOnlyMemory<byte> payload)
    {
        if (payload.Length <= EntryWriter.HeaderBytes
            || (CommandKind)payload.Span[EntryWriter.HeaderBytes] is not (CommandKind.Install or CommandKind.InstallContent))
            return null;
        EntryReader reader = new(payload);
        reader.TryRead(out TableCommand? command);
        if (reader.TryRead(out _))
            throw new InvalidDataException("Raft entry: a snapshot installation must be its only command.");
        return command as InstallCommand;
    }

    /// <summary>Reads the next command's type tag. If this returns true, call <c>ReadPut</c> or <c>ReadBody</c> next.</summary>
    internal bool TryReadKind(out CommandKind kind)
    {
        kind = default;
        if (_readCount == CommandCount)
        {
            if (_reader.Remaining > 0)
                throw _reader.CorruptionError($"{_reader.Remaining} bytes are left after the last command");
            return false;
        }

        kind = CommandEncoding.ReadKind(ref _reader, out _origin);
        _readCount++;
        return true;
    }

    internal PutFields ReadPut() => CommandEncoding.ReadPutFields(ref _reader) with { Origin = _origin };

    internal TableCommand ReadBody(CommandKind kind) => CommandEncoding.ReadBody(ref _reader, kind, _origin);
}
