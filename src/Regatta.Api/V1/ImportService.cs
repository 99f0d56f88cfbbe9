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
internal sealed class ImportService(TableImports imports, ImportLoads loads, OpenStreams streams, TimeProvider time)
    : Import.ImportBase
{
    private static readonly ServerError Incomplete = ServerError.Invalid(
        "the import stream ended early; send a last message with more = false before you close the stream");

    public override Task<ImportStatus> Status(ImportStatusRequest request, ServerCallContext context) =>
        imports.StatusAsync(GrpcCall.Of(context), request.Table);

    public override Task Load(
        IAsyncStreamReader<ImportLoadRequest> requestStream, IServerStreamWriter<ImportStatus> responseStream, ServerCallContext context) =>
        ServeAsync(requestStream, responseStream, context, loads.LoadAsync);

    public override Task Apply(
        IAsyncStreamReader<ImportApplyRequest> requestStream, IServerStreamWriter<ImportStatus> responseStream,
        ServerCallContext context) =>
        ServeAsync(requestStream, responseStream, context, imports.ApplyAsync);

    public override Task<ImportStatus> Finish(ImportFinishRequest request, ServerCallContext context) =>
        imports.FinishAsync(GrpcCall.Of(context), request);

    private async Task<T> NextAsync<T>(IAsyncStreamReader<T> requests, CancellationToken token) =>
        await requests.MovesOnAsync(time, token) ? requests.Current : throw Incomplete.ToException();

    /// <summary>Runs the handler of a streaming import call, and sends its final status to the client.</summary>
    /// <param name="serve">The handler. It receives the first request, and a function that asks the client for the next one.</param>
    private Task ServeAsync<T>(
        IAsyncStreamReader<T> requests, IServerStreamWriter<ImportStatus> replies, ServerCallContext context,
        Func<Call, T, Func<CancellationToken, Task<T>>, CancellationToken, Task<ImportStatus>> serve) =>
        streams.RunTransferAsync(context, async token =>
        {
            GrpcCall call = GrpcCall.Of(context);
            ImportStatus status = await serve(call, await NextAsync(requests, token), AskAsync, token);
            await call.EndAsync(error: null);
            await replies.WriteAsync(status, context.CancellationToken);

            async Task<T> AskAsync(CancellationToken asking)
            {
                await replies.WriteAsync(new ImportStatus(), asking);
                return await NextAsync(requests, asking);
            }
        });
}
