using System.Buffers.Binary;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Backups;

internal static class SnapshotManifestMessages
{
    private const int HashBytes = 16;
    private const ulong MaxFileBytes = 1UL << 40;

    /// <param name="epoch">
    /// A lower bound on the table's epoch number when the snapshot was taken. The manifest does not record the epoch.
    /// </param>
    public static TableFiles ToMessage(SnapshotManifest manifest, long epoch, TableLineage? lineage)
    {
        AppliedState state = manifest.Applied;
        TableFiles message = new()
        {
            HistoryId = CommandProtoMapper.Id(state.Incarnation.History),
            Incarnation = (ulong)state.Incarnation.Number,
            Revision = (ulong)state.Revision,
            ChainHash = WireBytes.EncodeHash(state.Chain.Value),
            LogIndex = (ulong)state.Index,
            LogTerm = (ulong)state.Term,
            Epoch = (ulong)Math.Max(epoch, CatalogueKeys.EpochOf(state.Incarnation.Number)),
            FormatVersion = state.FormatVersion,
            // Running and stopped nodes check all blocks when they take a snapshot.
            IsChecked = true,
            RestoredFrom = { lineage?.ToMessage() ?? [] },
        };
        message.Files.AddRange(manifest.Files.Select(
            static file => new TableFile { Name = file.Name, Bytes = (ulong)file.Bytes, Hash = WireBytes.EncodeHash(file.Hash) }));
        return message;
    }

    /// <exception cref="InvalidDataException">A field is invalid, or this build cannot read the backup's version.</exception>
    public static SnapshotManifest ToManifest(TableFiles message)
    {
        if (StorageVersion.DescribeUnreadable("the backup", message.FormatVersion) is { } mismatch)
            throw new InvalidDataException($"{mismatch}: {StorageVersion.AdviseOnBackup(message.FormatVersion)}");
        if (message.HistoryId.Length != HashBytes)
            throw new InvalidDataException("the backup's history_id must have 16 bytes");
        Guid history = new(message.HistoryId.Span, bigEndian: true);
        AppliedState state = new(
            ToInt64(message.LogIndex), ToInt64(message.LogTerm), ToInt64(message.Revision),
            new Incarnation(history, ToInt64(message.Incarnation)), new ChainHash(ReadHash(message.ChainHash)));
        return new SnapshotManifest(Guid.Empty, state, state.Term, [.. message.Files.Select(
            static file => new SnapshotFile(file.Name, ReadSize(file.Bytes), ReadHash(file.Hash)))]);
    }

    /// <summary>Returns the deployment that has made the backup, and then those of the table's lineage.</summary>
    /// <exception cref="InvalidDataException">An id is invalid.</exception>
    public static Guid[] ReadDeployments(TableFiles message)
    {
        ByteString[] ids = [message.HistoryId, .. message.RestoredFrom];
        if (ids.Any(static id => id.Length != HashBytes))
            throw new InvalidDataException("each history id in the backup must have 16 bytes");
        return [.. ids.Select(static id => new Guid(id.Span, bigEndian: true))];
    }

    private static UInt128 ReadHash(ByteString bytes)
    {
        if (bytes.Length != HashBytes)
            throw new InvalidDataException("each hash in the backup must have 16 bytes");
        return BinaryPrimitives.ReadUInt128BigEndian(bytes.Span);
    }

    // Bounds each file's size, so that the sum cannot overflow.
    private static long ReadSize(ulong bytes)
    {
        if (bytes <= MaxFileBytes)
            return (long)bytes;
        throw new InvalidDataException($"the backup has a file of {bytes} bytes, which is too large");
    }

    private static long ToInt64(ulong value)
    {
        if (value <= long.MaxValue)
            return (long)value;
        throw new InvalidDataException($"the backup's metadata contains the number {value}, which is too large");
    }
}
