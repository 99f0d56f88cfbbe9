using System.Buffers.Binary;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Compression;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.Parsing;

namespace Regatta.Replication.Feed;

/// <summary>
/// A validated snapshot or backup in Go Regatta's format (see <see cref="GoSnapshotWriter"/>). It is buffered in a temporary file, because
/// the format puts the revision at the very end. Disposing it deletes the file. Not thread-safe.
/// </summary>
public sealed class ReceivedGoSnapshot : IDisposable
{
    /// <summary>The maximum size of a record in bytes. It allows for the largest configurable value size plus a key.</summary>
    private const int MaxRecordBytes = 66 << 20;

    private const ulong MaxRevision = 1L << 53;
    private const int PageBytes = 1 << 20;

    private readonly FileStream _temporaryFile;

    private ReceivedGoSnapshot(FileStream file) => _temporaryFile = file;

    /// <summary>
    /// The revision at which the snapshot was taken. Null for a backup, or if the snapshot's final record, which holds the revision, is
    /// missing.
    /// </summary>
    public long? Revision { get; private set; }

    /// <summary>Writes the chunks to a temporary file, and validates all records.</summary>
    /// <param name="scratchDirectory">The directory for the temporary file. The node empties it at every start.</param>
    /// <param name="diskShortage">Returns an error message if disk space is too low to continue, or null otherwise.</param>
    /// <exception cref="InvalidDataException">The content is damaged, or of another format.</exception>
    /// <exception cref="IOException">The file cannot be written.</exception>
    public static async Task<ReceivedGoSnapshot> ReceiveAsync(
        IAsyncEnumerable<ReadOnlyMemory<byte>> chunks, string scratchDirectory, Func<string?> diskShortage,
        CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(diskShortage);
        string path = Path.Combine(scratchDirectory, $"stream{Guid.NewGuid():N}");
        ReceivedGoSnapshot snapshot = new(File.Create(path, 1 << 16, FileOptions.DeleteOnClose));
        try
        {
            await foreach (ReadOnlyMemory<byte> chunk in chunks.WithCancellation(cancellationToken).ConfigureAwait(false))
            {
                if (diskShortage() is { } shortage)
                    throw new IOException($"not enough disk space for the snapshot: {shortage}");
                await snapshot._temporaryFile.WriteAsync(chunk, cancellationToken).ConfigureAwait(false);
            }

            await Task.Run(() => snapshot.ReadPairs(cancellationToken).LongCount(), cancellationToken).ConfigureAwait(false);
            return snapshot;
        }
        catch
        {
            snapshot.Dispose();
            throw;
        }
    }

    /// <summary>Reads the records from the start, in pages of about 1 MiB. A key can occur more than once.</summary>
    /// <param name="revision">The create and mod revision to give every key, because the format stores no revisions for keys.</param>
    public IEnumerable<IReadOnlyList<ImportedRecord>> ReadPages(long revision, CancellationToken cancellationToken)
    {
        List<ImportedRecord> page = [];
        long bytes = 0;
        foreach ((ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value) in ReadPairs(cancellationToken))
        {
            page.Add(new ImportedRecord(new KeyRecord(key, new RecordHeader(revision, revision, Version: 1), value), LeaseTtl: 0));
            if ((bytes += key.Length + value.Length) < PageBytes)
                continue;
            yield return page;
            (page, bytes) = ([], 0);
        }

        yield return page;
    }

    /// <summary>Reads all key-value pairs from the beginning of the snapshot. A key can occur more than once.</summary>
    public IEnumerable<KeyValuePair<ReadOnlyMemory<byte>, ReadOnlyMemory<byte>>> ReadPairs(CancellationToken cancellationToken)
    {
        _temporaryFile.Position = 0;
        using Stream records = MessageEncodings.Snappy.CreateDecompressionStream(_temporaryFile);
        while (ReadRecord(records) is { } command)
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (command is { Type: Command.Types.CommandType.Put, Kv: { Key.IsEmpty: false } pair })
                yield return new(pair.Key.Memory, pair.Value.Memory);
            else if (command is { Type: Command.Types.CommandType.Dummy, LeaderIndex: <= MaxRevision } && ReadRecord(records) is null)
                Revision = (long)command.LeaderIndex;
            else
                throw CorruptionError("a record is neither a key with its value nor the end");
        }
    }

    public void Dispose() => _temporaryFile.Dispose();

    private static Command? ReadRecord(Stream records)
    {
        try
        {
            Span<byte> prefix = stackalloc byte[sizeof(ulong)];
            if (records.Read(prefix[..1]) == 0)
                return null;
            records.ReadExactly(prefix[1..]);
            ulong length = BinaryPrimitives.ReadUInt64LittleEndian(prefix);
            if (length > MaxRecordBytes)
                throw CorruptionError($"a record claims to have {length} bytes");
            if ((long)length > RemoteMessageParser.Shared.MaxTotalMemoryBytes / 2)
                throw new InvalidDataException($"a record of {length} bytes is too large for this node's memory");
            byte[] record = new byte[length];
            records.ReadExactly(record);
            return RemoteMessageParser.Shared.Parse(Command.Parser, record);
        }
        catch (Exception e) when (e is EndOfStreamException or InvalidProtocolBufferException)
        {
            throw CorruptionError("a record is incomplete");
        }
        catch (RpcException e)
        {
            // The snappy decoder is shared with gRPC, so it reports corrupt input as an RpcException.
            throw CorruptionError(e.Status.DebugException?.Message.TrimEnd('.') ?? e.Status.Detail);
        }
    }

    private static InvalidDataException CorruptionError(string reason) =>
        new($"the data is damaged, or not in the format of Go Regatta: {reason}");
}
