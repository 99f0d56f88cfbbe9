using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Operations.Imports;

namespace Regatta.Api.V1;

/// <summary>
/// Implements the gRPC service regatta.v1ext.Backup: sends a table's files to a client, and restores a table from such files.
/// </summary>
internal sealed class BackupService(
    TableCopies copies, TableRestores restores, TableReplacements replacements, AccessAdmin access, OpenStreams streams, TimeProvider time)
    : Backup.BackupBase
{
    private static readonly ServerError TableFirst = ServerError.Invalid("the first message of the stream must set the field 'table'");
    private static readonly ServerError NoPart = ServerError.Invalid("every message after the first must set the field 'part'");
    private static readonly ServerError NoData = ServerError.Invalid("every message after the first must set the field 'data'");
    private static readonly ServerError EndedEarly = ServerError.Invalid("the client ended the stream while the node expected a message");

    public override Task Copy(IAsyncStreamReader<CopyRequest> requestStream, IServerStreamWriter<CopyResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            CopyRequest first = await NextAsync(requestStream, time, token);
            if (first.RequestCase != CopyRequest.RequestOneofCase.Table)
                throw TableFirst.ToException();
            await copies.CopyAsync(GrpcCall.Of(context), first.Table, PartsAsync(requestStream, token), responseStream.WriteAsync, token);
        });

    public override Task Restore(IAsyncStreamReader<RestoreRequest> requestStream, IServerStreamWriter<RestoreResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            RestoreRequest first = await NextAsync(requestStream, time, token);
            if (first.Table is not { } table)
                throw TableFirst.ToException();
            GrpcCall call = GrpcCall.Of(context);
            using RemoteFiles files = new(requestStream, responseStream, time);
            long incarnation = await restores.RestoreAsync(call, table, files.ReadAsync, token);
            await call.EndAsync(error: null);
            // Send the reply with a cancellation token that ignores node shutdown. The table is already restored, so a shutdown error would
            // wrongly tell the client that nothing was written.
            await responseStream.WriteAsync(
                new RestoreResponse { Restored = new RestoredTable { Incarnation = (ulong)incarnation, Revision = table.Files.Revision } },
                context.CancellationToken);
        });

    public override Task Replace(IAsyncStreamReader<ReplaceRequest> requestStream, IServerStreamWriter<ReplaceResponse> responseStream,
        ServerCallContext context) => streams.RunTransferAsync(context, async token =>
        {
            ReplaceRequest first = await NextAsync(requestStream, time, token);
            if (first.Table is null)
                throw TableFirst.ToException();
            GrpcCall call = GrpcCall.Of(context);
            ReplaceResponse replaced = await replacements.ReplaceAsync(
                call, first, reply => responseStream.WriteAsync(reply, token), waiting => NextAsync(requestStream, time, waiting), token);
            await call.EndAsync(error: null);
            await responseStream.WriteAsync(replaced, context.CancellationToken);
        });

    public override Task<CatalogueCopy> CopyCatalogue(CopyCatalogueRequest request, ServerCallContext context) =>
        copies.CopyCatalogueAsync(GrpcCall.Of(context));

    public override Task<RestoreAccessResponse> RestoreAccess(RestoreAccessRequest request, ServerCallContext context) =>
        access.RestoreAsync(GrpcCall.Of(context), request.Access, request.DryRun);

    private async IAsyncEnumerable<FilePart> PartsAsync(
        IAsyncStreamReader<CopyRequest> requests, [EnumeratorCancellation] CancellationToken token)
    {
        while (await requests.MovesOnAsync(time, token))
            yield return requests.Current.Part ?? throw NoPart.ToException();
    }

    private static async Task<T> NextAsync<T>(IAsyncStreamReader<T> requests, TimeProvider time, CancellationToken token) =>
        await requests.MovesOnAsync(time, token) ? requests.Current : throw EndedEarly.ToException();

    /// <summary>
    /// Reads a backup's files from the client during a restore, by requesting one byte range at a time over the call's stream.
    /// </summary>
    private sealed class RemoteFiles(
        IAsyncStreamReader<RestoreRequest> requests, IServerStreamWriter<RestoreResponse> replies, TimeProvider time) : IDisposable
    {
        private readonly SemaphoreSlim _turn = new(1);
        private bool _isBroken;

        public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken token)
        {
            await _turn.WaitAsync(token);
            try
            {
                if (_isBroken)
                    throw new IOException("the client took too long to send a part of a file");
                // Mark the stream as broken until the answer arrives. If this read is cancelled, the flag stays set, so that the next read
                // cannot mistake the late answer for its own.
                _isBroken = true;
                await replies.WriteAsync(
                    new RestoreResponse { Part = new FilePart { File = (uint)file, Offset = (ulong)offset, Count = (uint)count } }, token);
                RestoreRequest answer = await NextAsync(requests, time, token);
                _isBroken = false;
                return answer.RequestCase == RestoreRequest.RequestOneofCase.Data ? answer.Data.Memory : throw NoData.ToException();
            }
            finally
            {
                _turn.Release();
            }
        }

        public void Dispose() => _turn.Dispose();
    }
}
