using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>The Backup service: copies of tables, and tables made from them.</summary>
/// <param name="restores">Null: the node does not serve the Tables API.</param>
/// <param name="bearer">Needed to create or replace a table.</param>
/// <param name="stopping">The node stops: open streams end.</param>
internal sealed class BackupService(
    ServedTables tables, IGroupHost groups, SiteLeadership leadership, TableRestores? restores, BearerToken bearer, AccessGate gate, CallDeadlines deadlines, CancellationToken stopping) : Backup.BackupBase
{
    private static readonly Rejection TableFirst = Rejection.Invalid("the first request must have a table, and the others what was asked for");
    private static readonly TimeSpan LongestPause = TimeSpan.FromMinutes(10);
    private static readonly Rejection Silent = new(StatusCode.Aborted, $"the client has sent nothing for {LongestPause.TotalMinutes} minutes: others need the copy's place; start again");
    private static readonly Rejection Elsewhere = Rejection.Precondition("tables are restored at the leader site and reach all sites from there: send this to one of its nodes that has tables.enabled");

    // A client that reads slowly must not keep nodes that lag from their snapshots.
    private SemaphoreSlim Copying { get; } = new(1);
    private readonly AccessMethod _copies = new(gate, "/regatta.v1ext.Backup/Copy");
    private readonly AccessMethod _restores = new(gate, "/regatta.v1ext.Backup/Restore");

    public override Task Copy(IAsyncStreamReader<CopyRequest> requestStream, IServerStreamWriter<CopyResponse> responseStream, ServerCallContext context) => RunAsync(context, async token =>
    {
        CopyRequest first = await NextAsync(requestStream, token);
        if (first.RequestCase != CopyRequest.RequestOneofCase.Table)
            throw TableFirst.ToException();
        if (_copies.Objection(first, context) is { } objection)
            throw objection.ToException();
        ServedTable table = tables.Get(ByteString.CopyFromUtf8(first.Table));
        await Copying.WaitAsync(token);
        try
        {
            await CopyAsync(table, requestStream, responseStream, context, token);
        }
        finally
        {
            Copying.Release();
        }
    });

    private async Task CopyAsync(
        ServedTable table, IAsyncStreamReader<CopyRequest> requestStream, IServerStreamWriter<CopyResponse> responseStream, ServerCallContext context, CancellationToken token)
    {
        using (CallDeadline deadline = deadlines.Start(context))
            await Freshness.BarrierAsync(table.Group, deadline);
        await using TableCopy copy = await groups.CopyAsync(table.Group.GroupId, table.Group.Reader.Revision, token);
        await responseStream.WriteAsync(new CopyResponse { Files = CopyMessages.Write(copy.Manifest) }, token);
        while (await MovesOnAsync(requestStream, token))
        {
            FilePart part = requestStream.Current.Part ?? throw TableFirst.ToException();
            ReadOnlyMemory<byte> data = await copy.ReadAsync((int)Math.Min(part.File, int.MaxValue), (long)Math.Min(part.Offset, long.MaxValue), (int)Math.Min(part.Count, int.MaxValue), token);
            await responseStream.WriteAsync(new CopyResponse { Data = UnsafeByteOperations.UnsafeWrap(data) }, token);
        }
    }

    public override Task Restore(IAsyncStreamReader<RestoreRequest> requestStream, IServerStreamWriter<RestoreResponse> responseStream, ServerCallContext context) => RunAsync(context, async token =>
    {
        RestoreRequest first = await NextAsync(requestStream, token);
        if (first.Table is not { } table)
            throw TableFirst.ToException();
        if (_restores.Objection(first, context) is { } objection)
            throw objection.ToException();
        bearer.ThrowUnlessCarriedBy(context);
        if (TableName.Problem(table.Name) is { } problem)
            throw Rejection.Invalid(problem).ToException();
        if (restores is null || !leadership.Leads)
            throw Elsewhere.ToException();
        SnapshotManifest manifest = CopyMessages.Read(table.Files ?? throw Rejection.Invalid("the copy has no files").ToException());
        using RemoteFiles files = new(requestStream, responseStream);
        long incarnation = await _restores.RecordAsync(first, context, () => restores.RestoreAsync(table.Name, table.Replace, manifest, files.ReadAsync, token));
        // A stop of the node must not cancel this: the client would learn that nothing was written.
        await responseStream.WriteAsync(
            new RestoreResponse { Restored = new RestoredTable { Incarnation = (ulong)incarnation, Revision = (ulong)manifest.Applied.Revision } },
            context.CancellationToken);
    });

    private static async Task<T> NextAsync<T>(IAsyncStreamReader<T> requests, CancellationToken token) =>
        await MovesOnAsync(requests, token) ? requests.Current : throw TableFirst.ToException();

    private static async Task<bool> MovesOnAsync<T>(IAsyncStreamReader<T> requests, CancellationToken token)
    {
        using CancellationTokenSource limit = CancellationTokenSource.CreateLinkedTokenSource(token);
        limit.CancelAfter(LongestPause);
        try
        {
            return await requests.MoveNext(limit.Token);
        }
        catch (OperationCanceledException) when (!token.IsCancellationRequested)
        {
            throw Silent.ToException();
        }
    }

    private async Task RunAsync(ServerCallContext context, Func<CancellationToken, Task> run)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(context.CancellationToken, stopping);
        try
        {
            await run(ending.Token);
        }
        catch (InvalidDataException e)
        {
            throw Rejection.Invalid(e.Message).ToException();
        }
        catch (Exception e) when (e is IOException or TimeoutException && !ending.IsCancellationRequested)
        {
            throw new Rejection(StatusCode.Unavailable, e.Message).ToException();
        }
        catch (OperationCanceledException) when (stopping.IsCancellationRequested)
        {
            throw Rejection.Stopping.ToException();
        }
    }

    /// <summary>Asks the client for parts of files, one at a time.</summary>
    private sealed class RemoteFiles(IAsyncStreamReader<RestoreRequest> requests, IServerStreamWriter<RestoreResponse> replies) : IDisposable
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
                // An answer that comes after a cancelled question would be taken for that to the next one.
                _isBroken = true;
                await replies.WriteAsync(new RestoreResponse { Part = new FilePart { File = (uint)file, Offset = (ulong)offset, Count = (uint)count } }, token);
                RestoreRequest answer = await NextAsync(requests, token);
                _isBroken = false;
                return answer.RequestCase == RestoreRequest.RequestOneofCase.Data ? answer.Data.Memory : throw TableFirst.ToException();
            }
            finally
            {
                _turn.Release();
            }
        }

        public void Dispose() => _turn.Dispose();
    }
}
