using System.Runtime.CompilerServices;
using Google.Protobuf.Reflection;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Maintenance;
using Regatta.Protocol.Replication;
using Regatta.Server;
using Regatta.Server.Features.Backups;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.V1;

/// <summary>Implements the gRPC service maintenance.v1.Maintenance, which Go Regatta's backup and restore commands call.</summary>
internal sealed class MaintenanceService(
    ReplicationSource feeds, TableRestores restores, StreamShutdownCanceller streams, TimeProvider time)
    : Maintenance.MaintenanceBase, IFeatureService
{
    private static readonly ServerError InvalidMessageOrder = ServerError.Invalid(
        "the first message of a restore must set the field 'info', and each later message must set the field 'chunk'");

    public ServiceDescriptor Descriptor => Maintenance.Descriptor;

    public void Bind(ServiceBinderBase binder) => Maintenance.BindService(binder, this);

    public override Task Backup(BackupRequest request, IServerStreamWriter<SnapshotChunk> responseStream, ServerCallContext context)
    {
        return streams.RunAsync(context, token => feeds.SendBackupAsync(IncomingGrpcCall.Of(context), request.Table, SendAsync, token));

        Task SendAsync(ReadOnlyMemory<byte> chunk, CancellationToken token) =>
            responseStream.WriteAsync(new SnapshotChunk { Data = WireBytes.Wrap(chunk), Len = (ulong)chunk.Length }, token);
    }

    public override async Task<RestoreResponse> Restore(IAsyncStreamReader<RestoreMessage> requestStream, ServerCallContext context)
    {
        await streams.RunTransferAsync(context, async token =>
        {
            if (!await requestStream.MoveNextOrTimeoutAsync(time, token) || requestStream.Current.Info is not { } info)
                throw InvalidMessageOrder.ToException();
            try
            {
                await restores.RestoreGoBackupAsync(
                    IncomingGrpcCall.Of(context), info.Table.DecodeName(), ReadChunksAsync(requestStream, token), token);
            }
            catch (ServerException e) when (e.Error.GeneralKind is ErrorKind.InvalidArgument or ErrorKind.FailedPrecondition
                or ErrorKind.Unauthenticated or ErrorKind.PermissionDenied)
            {
                // Read the rest of the stream before failing. If Go Regatta's restore command cannot finish sending, it prints "EOF"
                // instead of our error.
                while (await requestStream.MoveNextOrTimeoutAsync(time, token))
                {
                    // Discard the remaining chunks.
                }

                throw;
            }
        });
        return new RestoreResponse();
    }

    public override Task<ResetResponse> Reset(ResetRequest request, ServerCallContext context) => throw new ServerException(
        ErrorKind.Unimplemented,
        "Reset is not supported: a follower site that falls behind catches up automatically. If a follower site's copy of a table "
            + "has diverged from the leader site's, see `regatta table adopt --help`");

    private async IAsyncEnumerable<ReadOnlyMemory<byte>> ReadChunksAsync(
        IAsyncStreamReader<RestoreMessage> requests, [EnumeratorCancellation] CancellationToken token)
    {
        while (await requests.MoveNextOrTimeoutAsync(time, token))
            yield return requests.Current.Chunk?.Data.Memory ?? throw InvalidMessageOrder.ToException();
    }
}
