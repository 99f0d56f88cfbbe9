using System.Formats.Tar;
using System.IO.Hashing;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>
/// Streams a backup of one table as a tar archive, which unpacks to a directory that <see cref="BackupRepository"/> can read. Disposing
/// deletes the temporary snapshot of the table. Not thread-safe.
/// </summary>
public sealed class BackupTarWriter : IAsyncDisposable
{
    private const int TarBlockBytes = 512;

    private readonly IBackupSnapshot _snapshot;
    private readonly BackedUpTable _table;
    private readonly byte[] _manifest;
    private readonly string _manifestName;

    private BackupTarWriter(IBackupSnapshot snapshot, BackedUpTable table, BackupManifest manifest, string id)
    {
        (_snapshot, _table, _manifest) = (snapshot, table, manifest.Encode());
        _manifestName = BackupRepository.GetManifestPath(id, _manifest);
        // The archive ends with two empty blocks.
        ArchiveBytes = table.Files.Sum(static file => TarBlockBytes + RoundUpToBlock(file.Bytes)) + TarBlockBytes
            + RoundUpToBlock(_manifest.Length) + (2 * TarBlockBytes);
    }

    public long ArchiveBytes { get; }

    public ulong Revision => _table.Revision;

    /// <returns>The archive, or null if the table does not exist.</returns>
    /// <exception cref="SourceUnavailableException">The table is temporarily unavailable.</exception>
    public static async Task<BackupTarWriter?> OpenAsync(
        IBackupSource source, string table, DateTimeOffset createdAt, CancellationToken token)
    {
        if (await source.OpenSnapshotAsync(table, token) is not { } snapshot)
            return null;
        string id = BackupRepository.FormatId(createdAt);
        BackedUpTable tableEntry = BackedUpTable.Create(table, snapshot.Files, file => $"{file}-{id}");
        return new BackupTarWriter(snapshot, tableEntry, BackupManifest.Create(createdAt, node: null, [tableEntry], catalogue: null), id);
    }

    /// <summary>Writes the tar archive to a stream, and leaves the stream open.</summary>
    /// <exception cref="BackupException">One of the table's files does not match its hash.</exception>
    public async Task WriteAsync(Stream target, CancellationToken token)
    {
        await using TarWriter archive = new(target, TarEntryFormat.Ustar, leaveOpen: true);
        for (int index = 0; index < _table.Files.Length; index++)
        {
            await using SnapshotFileStream content = new(_snapshot, index, _table.Files[index]);
            await archive.WriteEntryAsync(
                new UstarTarEntry(TarEntryType.RegularFile, BackupRepository.GetFilePath(_table.Files[index])) { DataStream = content },
                token);
        }

        using MemoryStream manifest = new(_manifest, writable: false);
        await archive.WriteEntryAsync(new UstarTarEntry(TarEntryType.RegularFile, _manifestName) { DataStream = manifest }, token);
    }

    public ValueTask DisposeAsync() => _snapshot.DisposeAsync();

    private static long RoundUpToBlock(long bytes) => (bytes + TarBlockBytes - 1) / TarBlockBytes * TarBlockBytes;

    /// <summary>A forward-only stream that reads one file of the table's snapshot, and verifies the file's hash at the end.</summary>
    private sealed class SnapshotFileStream(IBackupSnapshot snapshot, int index, BackedUpFile file) : AsyncOnlyStream
    {
        private const int MaxPartBytes = 1 << 20;

        private readonly XxHash128 _hash = new();
        private long _position;

        public override bool CanRead => true;

        // Claim to be seekable, because TarWriter needs the stream's length before it writes the content.
        public override bool CanSeek => true;

        public override long Length => file.Bytes;

        public override long Position
        {
            get => _position;
            set => throw new NotSupportedException();
        }

        public override async ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default)
        {
            if (_position == file.Bytes)
                return 0;
            uint count = (uint)Math.Min(Math.Min(buffer.Length, MaxPartBytes), file.Bytes - _position);
            ReadOnlyMemory<byte> part = await snapshot.ReadAsync(
                new FilePart { File = (uint)index, Offset = (ulong)_position, Count = count }, cancellationToken);
            part.CopyTo(buffer);
            _hash.Append(part.Span);
            _position += part.Length;
            if (_position < file.Bytes || Convert.ToHexStringLower(_hash.GetCurrentHash()) == file.Hash)
                return part.Length;
            throw new BackupException(
                $"the snapshot failed, because the table's file {file.Name} is damaged (wrong checksum); try another node");
        }
    }
}
