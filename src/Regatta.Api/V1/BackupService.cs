using System.Runtime.CompilerServices;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Features.Backups;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Imports;

namespace Regatta.Api.V1;

internal sealed class BackupService(
    BackupStreamer copies, TableRestores restores, TableReplacements replacements, AccessAdmin access, StreamShutdownCanceller streams,
    TimeProvider time)
    : Backup.BackupBase, IFeatureService
{
    private static readonly ServerError MissingTableMessageError =
        ServerError.Invalid("the first message of the stream must set the field 'table'");
    private static readonly ServerError MissingPartMessageError =
        ServerError.Invalid("every message after the first must set the field 'part'");
    private static readonly ServerError MissingDataMessageError =
        ServerError.Invalid("every message after the first must set the field 'data'");
    private static readonly ServerError StreamEndedEarlyError =
        ServerError.Invalid("the client ended the stream while the node expected a message");

    public ServiceDescriptor Descriptor => Backup.Descriptor;

    public void Bind(ServiceBinderBase binder) => Backup.BindService(binder, this);

    public override Task Copy(IAsyncStreamReader<CopyRequest> requestStream, IServerStreamWriter<CopyResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            CopyRequest first = await ReadNextAsync(requestStream, time, token);
            if (first.RequestCase != CopyRequest.RequestOneofCase.Table)
                throw MissingTableMessageError.ToException();
            IncomingGrpcCall call = IncomingGrpcCall.Of(context);
            await copies.CopyAsync(call, first.Table, ReadPartsAsync(call, requestStream, token), responseStream.WriteAsync, token);
        });

    public override Task Restore(IAsyncStreamReader<RestoreRequest> requestStream, IServerStreamWriter<RestoreResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            RestoreRequest first = await ReadNextAsync(requestStream, time, token);
            if (first.Table is not { } table)
                throw MissingTableMessageError.ToException();
            IncomingGrpcCall call = IncomingGrpcCall.Of(context);
            using ClientBackupFileReader files = new(requestStream, responseStream, time);
            long incarnation = await restores.RestoreAsync(call, table, files.ReadAsync, token);
            await call.WriteAuditEntryAsync(error: null);
            // Send the reply with a cancellation token that ignores node shutdown. The table is already restored, so a shutdown error would
            // wrongly tell the client that nothing was written.
            await responseStream.WriteAsync(
                new RestoreResponse { Restored = new RestoredTable { Incarnation = (ulong)incarnation, Revision = table.Files.Revision } },
                context.CancellationToken);
        });

    public override Task Replace(IAsyncStreamReader<ReplaceRequest> requestStream, IServerStreamWriter<ReplaceResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            ReplaceRequest first = await ReadNextAsync(requestStream, time, token);
            if (first.Table is null)
                throw MissingTableMessageError.ToException();
            IncomingGrpcCall call = IncomingGrpcCall.Of(context);
            ReplaceResponse response = await replacements.ReplaceAsync(
                call, first, reply => responseStream.WriteAsync(reply, token), readToken => ReadNextAsync(requestStream, time, readToken),
                token);
            await call.WriteAuditEntryAsync(error: null);
            await responseStream.WriteAsync(response, context.CancellationToken);
        });

    public override Task Freeze(IAsyncStreamReader<FreezeRequest> requestStream, IServerStreamWriter<FreezeResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            FreezeRequest first = await ReadNextAsync(requestStream, time, token);
            await restores.FreezeAsync(
                IncomingGrpcCall.Of(context), first, reply => responseStream.WriteAsync(reply, token),
                readToken => ReadNextAsync(requestStream, time, readToken), token);
            await responseStream.WriteAsync(new FreezeResponse(), token);
        });

    public override Task<CatalogueCopy> CopyCatalogue(CopyCatalogueRequest request, ServerCallContext context) =>
        copies.CopyCatalogueAsync(IncomingGrpcCall.Of(context));

    public override Task<RestoreAccessResponse> RestoreAccess(RestoreAccessRequest request, ServerCallContext context) =>
        access.RestoreAsync(IncomingGrpcCall.Of(context), request.Access, request.DryRun);

    private async IAsyncEnumerable<FilePart> ReadPartsAsync(
        IncomingGrpcCall call, IAsyncStreamReader<CopyRequest> requests, [EnumeratorCancellation] CancellationToken token)
    {
        while (await requests.MoveNextOrTimeoutAsync(time, token))
        {
            if (requests.Current.Token is { Length: > 0 } renewed)
                await call.ReplaceBearerTokenAsync(renewed);
            yield return requests.Current.Part ?? throw MissingPartMessageError.ToException();
        }
    }

    private static async Task<T> ReadNextAsync<T>(IAsyncStreamReader<T> requests, TimeProvider time, CancellationToken token)
    {
        if (!await requests.MoveNextOrTimeoutAsync(time, token))
            throw StreamEndedEarlyError.ToException();
        return requests.Current;
    }

    /// <summary>
    /// Reads a backup's files from the client during a restore, by requesting one byte range at a time over the call's stream.
    /// </summary>
    private sealed class ClientBackupFileReader(
        IAsyncStreamReader<RestoreRequest> requests, IServerStreamWriter<RestoreResponse> replies, TimeProvider time) : IDisposable
    {
        private readonly SemaphoreSlim _streamLock = new(1);
        private bool _isStreamBroken;

        public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken token)
        {
            await _streamLock.WaitAsync(token);
            try
            {
                if (_isStreamBroken)
                    throw new IOException("the client took too long to send a part of a file");
                // Mark the stream as broken until the answer arrives. If this read is cancelled, the flag stays set, so that the next read
                // cannot mistake the late answer for its own.
                _isStreamBroken = true;
                await replies.WriteAsync(
                    new RestoreResponse { Part = new FilePart { File = (uint)file, Offset = (ulong)offset, Count = (uint)count } }, token);
                RestoreRequest message = await ReadNextAsync(requests, time, token);
                _isStreamBroken = false;
                if (message.RequestCase != RestoreRequest.RequestOneofCase.Data)
                    throw MissingDataMessageError.ToException();
                return message.Data.Memory;
            }
            finally
            {
                _streamLock.Release();
            }
        }

        public void Dispose() => _streamLock.Dispose();
    }
}
