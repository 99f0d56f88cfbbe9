using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Backups;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Backups;

/// <summary>Serves snapshots of tables to clients that make backups, file by file or as a tar archive. Thread-safe.</summary>
internal sealed class BackupStreamer(
    Authorizer access, ServedTables tables, LiveBackupSource source, TableCatalogue catalogue, CallDeadlinePool deadlines,
    ServerOptions options, TimeProvider time)
{
    private readonly ConcurrentBackupLimiter _concurrencyLimiter = new();

    /// <summary>
    /// Returns the table list and the access rules for a backup. Requires only read access to all tables: a backup job should not need
    /// admin rights, and the included token hashes cannot be used to sign in.
    /// </summary>
    public async Task<CatalogueCopy> CopyCatalogueAsync(Call call)
    {
        access.Authorize(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        access.CheckTablesToken(call);
        using (CallDeadline deadline = deadlines.Start(call))
            await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        return source.ReadCatalogue();
    }

    /// <summary>Streams a snapshot of a table's files. The snapshot includes every write that was acknowledged before the call.</summary>
    /// <param name="parts">
    /// The byte ranges that the client requests after receiving the file list. The snapshot is deleted when this sequence ends.
    /// </param>
    /// <param name="send">Sends a reply to the client: first the file list, then the bytes of each requested range.</param>
    /// <exception cref="IOException">The node cannot make a copy now.</exception>
    public async Task CopyAsync(
        Call call, string name, IAsyncEnumerable<FilePart> parts, Func<CopyResponse, CancellationToken, Task> send, CancellationToken token)
    {
        access.Authorize(call, RequiredAccess.ReadAll(name));
        ServedTable table = tables.Get(ByteString.CopyFromUtf8(name));
        await _concurrencyLimiter.RunAsync(GetClientId(call), async () =>
        {
            using (CallDeadline deadline = deadlines.Start(call))
                await table.Group.ReadBarrierOrThrowAsync(deadline);
            (ISnapshotFileSet copy, TableFiles files) = await source.OpenCopyAsync(table, token);
            await using (copy)
            {
                await SendAsync(new CopyResponse { Files = files });
                await foreach (FilePart part in parts.WithCancellation(token))
                {
                    // Not AuthorizeStream, because the call's token can change too.
                    access.Authorize(call, RequiredAccess.ReadAll(name));
                    ReadOnlyMemory<byte> data = await copy.ReadAsync(
                        (int)Math.Min(part.File, int.MaxValue), (long)Math.Min(part.Offset, long.MaxValue),
                        (int)Math.Min(part.Count, int.MaxValue), token);
                    await SendAsync(new CopyResponse { Data = UnsafeByteOperations.UnsafeWrap(data) });
                }
            }
        });

        async Task SendAsync(CopyResponse reply)
        {
            using TimeLimit stallTimeout = new(options.ApiStallTimeout, time, token);
            await send(reply, stallTimeout.Token);
        }
    }

    /// <summary>Sends a backup of a table as a tar archive, followed by its SHA-256 hash.</summary>
    /// <param name="send">
    /// Sends one chunk, with the number of bytes that remain after it. The buffer is valid only until the callback completes.
    /// </param>
    public async Task ArchiveAsync(Call call, ByteString name, Func<ReplyHeader, ReadOnlyMemory<byte>, long, CancellationToken, Task> send)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.ReadAll(name.DecodeName()));
        await _concurrencyLimiter.RunAsync(GetClientId(call), () => SendArchiveAsync(call, name, reauthorize, send));
    }

    /// <summary>Leaves out the port, so that all connections of an anonymous client count as one client.</summary>
    private string GetClientId(Call call) =>
        access.GetCaller(call) is { Name: { Length: > 0 } name } ? name : call.PeerAddress[..(call.PeerAddress.LastIndexOf(':') + 1)];

    private async Task SendArchiveAsync(
        Call call, ByteString name, Action reauthorize, Func<ReplyHeader, ReadOnlyMemory<byte>, long, CancellationToken, Task> send)
    {
        try
        {
            await using BackupTarWriter archive = await BackupTarWriter.OpenAsync(
                source, name.DecodeName(), time.GetUtcNow(), call.Cancellation)
                ?? throw ServerError.NotFound("the table was deleted during its backup").ToException();
            using IncrementalHash hash = IncrementalHash.CreateHash(HashAlgorithmName.SHA256);
            long remaining = archive.ArchiveBytes + SHA256.HashSizeInBytes;
            using CallbackStream parts = new(async part =>
            {
                hash.AppendData(part.Span);
                await SendAsync(part);
            });
            await archive.WriteAsync(parts, call.Cancellation);
            await SendAsync(hash.GetHashAndReset());

            async Task SendAsync(ReadOnlyMemory<byte> part)
            {
                reauthorize();
                using TimeLimit stallTimeout = new(options.ApiStallTimeout, time, call.Cancellation);
                await send(tables.Get(name).Header((long)archive.Revision), part, remaining -= part.Length, stallTimeout.Token);
            }
        }
        catch (Exception e) when (e is SourceUnavailableException or BackupException)
        {
            throw ServerError.Unavailable(e.Message).ToException();
        }
    }

    private sealed class CallbackStream(Func<ReadOnlyMemory<byte>, Task> send) : AsyncOnlyStream
    {
        public override bool CanWrite => true;

        public override async ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default) =>
            await send(buffer);
    }
}
