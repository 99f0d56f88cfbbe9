using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Bulk;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>Deletes a range that is too large for one revision, in parts and in key order.</summary>
internal sealed class BatchedRangeDelete(CommandInvocation run, RegattaClient client, DeleteRangeRequest request)
{
    // Each part delays the table's other writes, so it is far below the nodes' limit.
    public const int MaxBatchKeys = 50_000;

    private long _keysPerBatch = MaxBatchKeys;
    private long _deletedCount;

    /// <summary>Whether a node has refused a delete because of its size. Nothing was deleted then.</summary>
    public static bool IsTooLarge(RegattaException e) => e.Metadata.GetValueOrDefault("part") == "deletes";

    /// <returns>The last part's reply, with the count of all parts.</returns>
    public async Task<DeleteRangeResponse> RunAsync(CancellationToken token)
    {
        try
        {
            return await ProgressDisplay.RunAsync(
                run.Context, () => string.Create(CultureInfo.InvariantCulture, $"{Interlocked.Read(ref _deletedCount):N0} keys deleted"),
                () => DeleteAsync(token));
        }
        catch (Exception e) when (e is RegattaException or OperationCanceledException && _deletedCount > 0)
        {
            run.Warn($"the range is partly deleted: at least {AffectedKeyCount.Format(_deletedCount)}",
                "run the command again to delete the rest");
            throw;
        }
    }

    private async Task<DeleteRangeResponse> DeleteAsync(CancellationToken token)
    {
        for (ByteString start = request.Key; ;)
        {
            ByteString? end = await FindBatchEndKeyAsync(start, token);
            try
            {
                DeleteRangeResponse reply = await client.Kv.DeleteRangeAsync(
                    new DeleteRangeRequest(request) { Key = start, RangeEnd = end ?? request.RangeEnd, Count = true }, token);
                reply.Deleted = Interlocked.Add(ref _deletedCount, reply.Deleted);
                if (end is null)
                    return reply;
                start = end;
            }
            catch (RegattaException e) when (IsTooLarge(e) && _keysPerBatch > 1)
            {
                _keysPerBatch = Math.Max(1, _keysPerBatch / 8);
            }
        }
    }

    /// <returns>The first key after the part, or null if the part reaches the end of the range.</returns>
    private async Task<ByteString?> FindBatchEndKeyAsync(ByteString start, CancellationToken token)
    {
        RangeResponse page = await client.Kv.RangeAsync(
            new RangeRequest
            {
                Table = request.Table,
                Key = start,
                RangeEnd = request.RangeEnd,
                KeysOnly = true,
                Limit = _keysPerBatch + 1,
            },
            token);
        return page.Kvs.Count > _keysPerBatch || page is { More: true, Kvs.Count: > 1 } ? page.Kvs[^1].Key : null;
    }
}
