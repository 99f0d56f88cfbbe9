using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Operations.Imports;

namespace Regatta.Api.V1;

/// <summary>
/// Implements the gRPC service regatta.v1ext.Import, which loads data from another key-value store into a table and preserves the original
/// revision numbers.
/// </summary>
internal sealed class ImportService(TableImports imports, ImportSnapshotLoader loads, StreamShutdownCanceller streams, TimeProvider time)
    : Import.ImportBase
{
    private static readonly ServerError IncompleteStreamError = ServerError.Invalid(
        "the import stream ended early; send a last message with more = false before you close the stream");

    public override Task<ImportStatus> Status(ImportStatusRequest request, ServerCallContext context) =>
        imports.GetStatusAsync(IncomingGrpcCall.Of(context), request.Table);

    public override Task Load(
        IAsyncStreamReader<ImportLoadRequest> requestStream, IServerStreamWriter<ImportStatus> responseStream, ServerCallContext context) =>
        ServeAsync(requestStream, responseStream, context, loads.LoadAsync);

    public override Task Apply(
        IAsyncStreamReader<ImportApplyRequest> requestStream, IServerStreamWriter<ImportStatus> responseStream,
        ServerCallContext context) =>
        ServeAsync(requestStream, responseStream, context, imports.ApplyAsync);

    public override Task<ImportStatus> Finish(ImportFinishRequest request, ServerCallContext context) =>
        imports.FinishAsync(IncomingGrpcCall.Of(context), request);

    private async Task<T> ReadNextAsync<T>(IAsyncStreamReader<T> requests, CancellationToken token)
    {
        if (!await requests.MoveNextOrTimeoutAsync(time, token))
            throw IncompleteStreamError.ToException();
        return requests.Current;
    }

    /// <summary>Runs the handler of a streaming import call, and sends its final status to the client.</summary>
    /// <param name="serve">The handler. It receives the first request, and a function that asks the client for the next one.</param>
    private Task ServeAsync<T>(
        IAsyncStreamReader<T> requests, IServerStreamWriter<ImportStatus> replies, ServerCallContext context,
        Func<Call, T, Func<CancellationToken, Task<T>>, CancellationToken, Task<ImportStatus>> serve) =>
        streams.RunTransferAsync(context, async token =>
        {
            IncomingGrpcCall call = IncomingGrpcCall.Of(context);
            ImportStatus status = await serve(call, await ReadNextAsync(requests, token), RequestNextAsync, token);
            await call.WriteAuditEntryAsync(error: null);
            await replies.WriteAsync(status, context.CancellationToken);

            async Task<T> RequestNextAsync(CancellationToken readToken)
            {
                await replies.WriteAsync(new ImportStatus(), readToken);
                return await ReadNextAsync(requests, readToken);
            }
        });
}
