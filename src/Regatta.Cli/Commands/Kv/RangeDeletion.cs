using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Bulk;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>Deletes a range that is too large for one revision, in parts and in key order.</summary>
internal sealed class RangeDeletion(Invocation run, RegattaClient client, DeleteRangeRequest whole)
{
    // Each part delays the table's other writes, so it is far below the nodes' limit.
    public const int MaxPartKeys = 50_000;

    private long _partKeys = MaxPartKeys;
    private long _deleted;

    /// <summary>Whether a node has refused a delete because of its size. Nothing was deleted then.</summary>
    public static bool IsTooLarge(RegattaException e) => e.Metadata.GetValueOrDefault("part") == "deletes";

    /// <returns>The last part's reply, with the count of all parts.</returns>
    public async Task<DeleteRangeResponse> RunAsync(CancellationToken token)
    {
        try
        {
            return await ProgressDisplay.RunAsync(
                run.Context, () => string.Create(CultureInfo.InvariantCulture, $"{Interlocked.Read(ref _deleted):N0} keys deleted"),
                () => DeleteAsync(token));
        }
        catch (Exception e) when (e is RegattaException or OperationCanceledException && _deleted > 0)
        {
            run.Warn($"the range is partly deleted: at least {KeyCount.Of(_deleted)}", "run the command again to delete the rest");
            throw;
        }
    }

    private async Task<DeleteRangeResponse> DeleteAsync(CancellationToken token)
    {
        for (ByteString start = whole.Key; ;)
        {
            ByteString? end = await FindEndAsync(start, token);
            try
            {
                DeleteRangeResponse reply = await client.Kv.DeleteRangeAsync(
                    new DeleteRangeRequest(whole) { Key = start, RangeEnd = end ?? whole.RangeEnd, Count = true }, token);
                reply.Deleted = Interlocked.Add(ref _deleted, reply.Deleted);
                if (end is null)
                    return reply;
                start = end;
            }
            catch (RegattaException e) when (IsTooLarge(e) && _partKeys > 1)
            {
                _partKeys = Math.Max(1, _partKeys / 8);
            }
        }
    }

    /// <returns>The first key after the part, or null if the part reaches the end of the range.</returns>
    private async Task<ByteString?> FindEndAsync(ByteString start, CancellationToken token)
    {
        RangeResponse page = await client.Kv.RangeAsync(
            new RangeRequest { Table = whole.Table, Key = start, RangeEnd = whole.RangeEnd, KeysOnly = true, Limit = _partKeys + 1 },
            token);
        return page.Kvs.Count > _partKeys || page is { More: true, Kvs.Count: > 1 } ? page.Kvs[^1].Key : null;
    }
}
