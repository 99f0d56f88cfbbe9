using System.Formats.Tar;
using System.IO.Hashing;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>
/// Streams a backup of one table as a tar archive, which unpacks to a directory that <see cref="BackupSet"/> can read. Disposing deletes
/// the temporary snapshot of the table. Not thread-safe.
/// </summary>
public sealed class BackupArchive : IAsyncDisposable
{
    /// <summary>The tar block size in bytes. Headers and file contents are padded to a multiple of it.</summary>
    private const int Block = 512;

    private readonly ICopiedTable _copy;
    private readonly BackedUpTable _table;
    private readonly byte[] _manifest;
    private readonly string _manifestName;

    private BackupArchive(ICopiedTable copy, BackedUpTable table, BackupManifest manifest, string id)
    {
        (_copy, _table, _manifest) = (copy, table, manifest.Encode());
        _manifestName = BackupSet.PathOf(id, _manifest);
        // The archive ends with two empty blocks.
        Bytes = table.Files.Sum(static file => Block + InBlocks(file.Bytes)) + Block + InBlocks(_manifest.Length) + (2 * Block);
    }

    /// <summary>The size of the archive in bytes.</summary>
    public long Bytes { get; }

    public ulong Revision => _table.Revision;

    /// <summary>Takes a snapshot of a table and prepares to stream it as an archive.</summary>
    /// <returns>The archive, or null if the table does not exist.</returns>
    /// <exception cref="TryAgainException">The table is temporarily unavailable.</exception>
    public static async Task<BackupArchive?> OpenAsync(ITableSource source, string table, DateTimeOffset created, CancellationToken token)
    {
        if (await source.CopyAsync(table, token) is not { } copy)
            return null;
        string id = BackupSet.IdOf(created);
        BackedUpTable described = BackedUpTable.Of(table, copy.Files, file => $"{file}-{id}");
        return new BackupArchive(copy, described, BackupManifest.Of(created, node: null, [described], catalogue: null), id);
    }

    /// <summary>Writes the tar archive to a stream, and leaves the stream open.</summary>
    /// <exception cref="BackupException">One of the table's files does not match its hash.</exception>
    public async Task WriteAsync(Stream target, CancellationToken token)
    {
        await using TarWriter archive = new(target, TarEntryFormat.Ustar, leaveOpen: true);
        for (int index = 0; index < _table.Files.Length; index++)
        {
            await using CopiedFile content = new(_copy, index, _table.Files[index]);
            await archive.WriteEntryAsync(
                new UstarTarEntry(TarEntryType.RegularFile, BackupSet.PathOf(_table.Files[index])) { DataStream = content }, token);
        }

        using MemoryStream manifest = new(_manifest, writable: false);
        await archive.WriteEntryAsync(new UstarTarEntry(TarEntryType.RegularFile, _manifestName) { DataStream = manifest }, token);
    }

    public ValueTask DisposeAsync() => _copy.DisposeAsync();

    private static long InBlocks(long bytes) => (bytes + Block - 1) / Block * Block;

    /// <summary>A forward-only stream that reads one file of the table's snapshot, and verifies the file's hash at the end.</summary>
    private sealed class CopiedFile(ICopiedTable copy, int index, BackedUpFile file) : AsyncStream
    {
        private const int PartBytes = 1 << 20;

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
            uint count = (uint)Math.Min(Math.Min(buffer.Length, PartBytes), file.Bytes - _position);
            ReadOnlyMemory<byte> part = await copy.ReadAsync(
                new FilePart { File = (uint)index, Offset = (ulong)_position, Count = count }, cancellationToken);
            part.CopyTo(buffer);
            _hash.Append(part.Span);
            _position += part.Length;
            return _position < file.Bytes || Convert.ToHexStringLower(_hash.GetCurrentHash()) == file.Hash
                ? part.Length
                : throw new BackupException(
                    $"the snapshot failed, because the table's file {file.Name} is damaged (wrong checksum); try another node");
        }
    }
}
