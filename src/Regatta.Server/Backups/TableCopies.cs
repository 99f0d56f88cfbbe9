using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Backups;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Backups;

/// <summary>Serves snapshots of tables to clients that make backups, file by file or as a tar archive. Thread-safe.</summary>
internal sealed class TableCopies(
    Authorizer access, ServedTables tables, NodeTables source, IGroupHost groups, CallDeadlines deadlines, ServerOptions options,
    TimeProvider time)
{
    // One copy of each kind at a time: a client that reads slowly must not keep nodes that lag from their snapshots.
    private SemaphoreSlim Copying { get; } = new(1);

    private SemaphoreSlim Archiving { get; } = new(1);

    /// <summary>Copies the files of a table with every write that was acknowledged before.</summary>
    /// <param name="serve">Gets the list of files, and a function that reads a part of one. The copy is deleted when it ends.</param>
    /// <exception cref="IOException">The node cannot make a copy now.</exception>
    public async Task CopyAsync(
        Call call, string name, Func<TableFiles, Func<FilePart, Task<ReadOnlyMemory<byte>>>, Task> serve, CancellationToken token)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name));
        ServedTable table = tables.Get(ByteString.CopyFromUtf8(name));
        await Copying.WaitAsync(token);
        try
        {
            using (CallDeadline deadline = deadlines.Start(call))
                await table.Group.BarrierAsync(deadline);
            await using TableCopy copy = await groups.CopyAsync(table.Group.GroupId, table.Group.Reader.Revision, token);
            await serve(CopyMessages.Write(copy.Manifest), part => copy.ReadAsync(
                (int)Math.Min(part.File, int.MaxValue), (long)Math.Min(part.Offset, long.MaxValue), (int)Math.Min(part.Count, int.MaxValue),
                token));
        }
        finally
        {
            Copying.Release();
        }
    }

    /// <summary>Sends a backup of a table as a tar archive, followed by its SHA-256 hash.</summary>
    /// <param name="send">Gets each part and the number of bytes after it. The memory is valid until it has completed.</param>
    public async Task ArchiveAsync(Call call, ByteString name, Func<ReplyHeader, ReadOnlyMemory<byte>, long, CancellationToken, Task> send)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.ReadAll(name.ToStringUtf8()));
        await Archiving.WaitAsync(call.Cancellation);
        try
        {
            await using BackupArchive archive = await BackupArchive.OpenAsync(
                source, name.ToStringUtf8(), time.GetUtcNow(), call.Cancellation)
                ?? throw ServerError.NotFound("the table was deleted meanwhile").ToException();
            using IncrementalHash hash = IncrementalHash.CreateHash(HashAlgorithmName.SHA256);
            long remaining = archive.Bytes + SHA256.HashSizeInBytes;
            using PartStream parts = new(async part =>
            {
                hash.AppendData(part.Span);
                await SendAsync(part);
            });
            await archive.WriteAsync(parts, call.Cancellation);
            await SendAsync(hash.GetHashAndReset());

            async Task SendAsync(ReadOnlyMemory<byte> part)
            {
                reauthorize();
                using TimeLimit stalled = new(options.ApiStallTimeout, time, call.Cancellation);
                await send(tables.Get(name).Header((long)archive.Revision), part, remaining -= part.Length, stalled.Token);
            }
        }
        catch (Exception e) when (e is TryAgainException or BackupException)
        {
            throw ServerError.Unavailable(e.Message).ToException();
        }
        finally
        {
            Archiving.Release();
        }
    }

    /// <summary>A write-only stream that passes each written buffer to a callback.</summary>
    private sealed class PartStream(Func<ReadOnlyMemory<byte>, Task> send) : Stream
    {
        public override bool CanRead => false;

        public override bool CanSeek => false;

        public override bool CanWrite => true;

        public override long Length => throw new NotSupportedException();

        public override long Position
        {
            get => throw new NotSupportedException();
            set => throw new NotSupportedException();
        }

        public override async ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default) =>
            await send(buffer);

        public override Task WriteAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
            send(buffer.AsMemory(offset, count));

        public override void Write(byte[] buffer, int offset, int count) => throw new NotSupportedException();

        public override int Read(byte[] buffer, int offset, int count) => throw new NotSupportedException();

        public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

        public override void SetLength(long value) => throw new NotSupportedException();

        public override void Flush()
        {
        }
    }
}
