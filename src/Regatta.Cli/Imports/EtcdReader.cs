using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Running;
using Regatta.Protocol.Etcd;

namespace Regatta.Cli.Imports;

/// <summary>
/// Reads the keys, changes and leases of one etcd cluster, and never writes to it. Methods throw <see cref="HistoryLostException"/> if etcd
/// has compacted a required revision, and <see cref="EtcdException"/> if a call fails. Not thread-safe.
/// </summary>
internal sealed class EtcdReader(EtcdConnection etcd)
{
    private const int PageBytes = 4 << 20;
    private const int FirstPageKeys = 100;

    /// <summary>
    /// The maximum number of keys per range request. It is high because each request is expensive: etcd counts all remaining keys in the
    /// range every time.
    /// </summary>
    private const int MostPageKeys = 10_000;

    /// <summary>Once a batch of changes reaches this size, it ends at the next revision boundary.</summary>
    private const int BatchBytes = 1 << 20;

    private const int LeasesAtOnce = 64;

    private static readonly ByteString Zero = ByteString.CopyFrom(0);

    private ulong? _cluster;

    /// <summary>A name that identifies the etcd cluster. Only valid after the first call to <see cref="RevisionAsync"/>.</summary>
    public string Source => $"etcd cluster {_cluster:x}";

    /// <summary>Gets etcd's current revision with a linearizable read.</summary>
    public async Task<long> RevisionAsync(CancellationToken token) =>
        (await RangeAsync(new RangeRequest { Key = Zero, CountOnly = true }, token)).Header.Revision;

    /// <summary>Returns <paramref name="wanted"/> if etcd still has that revision, or else the oldest revision that it has.</summary>
    public async Task<long> OldestAsync(long wanted, CancellationToken token)
    {
        try
        {
            await RangeAsync(new RangeRequest { Key = Zero, CountOnly = true, Revision = wanted }, token);
        }
        catch (HistoryLostException)
        {
            try
            {
                await ChangesAsync(wanted, wanted + 1, withPrevious: false, token).AnyAsync(token);
            }
            catch (HistoryLostException e) when (e.Compacted > 0)
            {
                // etcd reports its compaction revision only to a watch, not to a range request.
                return e.Compacted;
            }
        }

        return wanted;
    }

    /// <summary>Reads all of etcd's keys at the given revision, and yields them in key order, one page at a time.</summary>
    public async IAsyncEnumerable<IReadOnlyList<KeyValue>> KeysAsync(long revision, [EnumeratorCancellation] CancellationToken token)
    {
        RangeRequest request = new() { Key = Zero, RangeEnd = Zero, Revision = revision, Limit = FirstPageKeys };
        while (true)
        {
            RangeResponse page;
            try
            {
                page = await RangeAsync(request, token);
            }
            catch (EtcdException e) when (e.Status == StatusCode.ResourceExhausted && request.Limit > FirstPageKeys)
            {
                // The page was too large because its values are much bigger than earlier ones. Retry with fewer keys.
                request.Limit = FirstPageKeys;
                continue;
            }

            yield return page.Kvs;
            if (!page.More)
                yield break;
            request.Key = ByteString.CopyFrom([.. page.Kvs[^1].Key.Span, 0]);
            request.Limit = Math.Clamp(request.Limit * PageBytes / page.CalculateSize(), 1, Math.Min(4 * request.Limit, MostPageKeys));
        }
    }

    /// <summary>
    /// Yields the changes with <c>after &lt; revision &lt;= until</c> in batches. No revision is skipped or split across batches.
    /// </summary>
    /// <param name="withPrevious">Whether each event includes the previous key-value pair.</param>
    public async IAsyncEnumerable<IReadOnlyList<Event>> ChangesAsync(
        long after, long until, bool withPrevious, [EnumeratorCancellation] CancellationToken token)
    {
        if (after >= until)
            yield break;
        List<Event> batch = [];
        (long last, long bytes) = (after, 0);
        // Start one revision early. If a watch starts exactly at the compaction revision, older etcd versions silently omit that revision's
        // deletions.
        WatchCreateRequest request = new() { Key = Zero, RangeEnd = Zero, StartRevision = after, PrevKv = withPrevious };
        await foreach ((WatchResponse response, bool hasNext) in WatchAsync(request, token))
        {
            foreach (Event change in response.Events.Where(change => change.Kv.ModRevision > after && change.Kv.ModRevision <= until))
            {
                long revision = change.Kv.ModRevision;
                if (revision != last && revision != last + 1)
                    throw new HistoryLostException($"etcd sent revision {revision} after revision {last}");
                if (revision != last && bytes >= BatchBytes)
                {
                    yield return batch;
                    (batch, bytes) = ([], 0);
                }

                batch.Add(change);
                (last, bytes) = (revision, bytes + change.CalculateSize());
            }

            bool isDone = response.Events.Any(change => change.Kv.ModRevision >= until);
            if (isDone && last < until)
                throw new HistoryLostException($"etcd skipped revision {last + 1}");
            // etcd never splits a revision across watch responses, so it is safe to end the batch here. If the next response has already
            // arrived, keep filling the batch instead, so that the import needs fewer commits.
            if (batch.Count > 0 && (isDone || !hasNext))
            {
                yield return batch;
                (batch, bytes) = ([], 0);
            }

            if (isDone)
                yield break;
        }
    }

    /// <summary>The ids of all leases.</summary>
    public async Task<IEnumerable<long>> LeasesAsync(CancellationToken token)
    {
        // An etcd member lists leases from its local state, so first bring it up to date with a linearizable read.
        await RevisionAsync(token);
        LeaseLeasesResponse all = await etcd.CallAsync(
            static (invoker, options) => new Lease.LeaseClient(invoker).LeaseLeasesAsync(new(), options), token);
        return all.Leases.Select(static lease => lease.ID);
    }

    /// <summary>Returns the granted TTL in seconds of each given lease that still exists.</summary>
    public async Task<IReadOnlyDictionary<long, long>> TtlsAsync(IEnumerable<long> leases, CancellationToken token)
    {
        ConcurrentDictionary<long, long> ttls = new();
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = LeasesAtOnce, CancellationToken = token };
        await Parallel.ForEachAsync(leases.Where(static id => id != 0).Distinct(), parallel, async (id, asking) =>
        {
            LeaseTimeToLiveResponse lease = await etcd.CallAsync(
                (invoker, options) => new Lease.LeaseClient(invoker).LeaseTimeToLiveAsync(new() { ID = id }, options), asking);
            if (lease.GrantedTTL > 0)
                ttls[id] = lease.GrantedTTL;
        });
        return ttls;
    }

    /// <summary>Yields watch responses indefinitely, each with a flag that says whether the next one has already arrived.</summary>
    private async IAsyncEnumerable<(WatchResponse Response, bool HasNext)> WatchAsync(
        WatchCreateRequest request, [EnumeratorCancellation] CancellationToken token)
    {
        // This read selects a working etcd member and renews the auth token before the watch opens.
        await RevisionAsync(token);
        var (stream, failure) = etcd.Watch(token);
        Task<WatchResponse> next = NextAsync(new WatchRequest { CreateRequest = request });
        try
        {
            while (true)
            {
                WatchResponse response = await next;
                next = NextAsync(request: null);
                yield return (response, next.IsCompletedSuccessfully);
            }
        }
        finally
        {
            stream.Dispose();
            await ((Task)next).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        async Task<WatchResponse> NextAsync(WatchRequest? request)
        {
            try
            {
                if (request is not null)
                    await stream.RequestStream.WriteAsync(request, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                return await stream.ResponseStream.MoveNext(token)
                    ? Checked(stream.ResponseStream.Current)
                    : throw new RpcException(new Status(StatusCode.Unavailable, "the watch has ended"));
            }
            catch (RpcException e)
            {
                throw failure(e);
            }
        }
    }

    private WatchResponse Checked(WatchResponse response)
    {
        if (response.CompactRevision is > 0 and var compacted)
            throw new HistoryLostException($"etcd was compacted at revision {compacted}") { Compacted = compacted };
        if (response.Canceled)
            throw new RpcException(new Status(StatusCode.PermissionDenied, $"the watch was refused: {response.CancelReason}"));
        Check(response.Header);
        return response;
    }

    private async Task<RangeResponse> RangeAsync(RangeRequest request, CancellationToken token)
    {
        try
        {
            RangeResponse reply = await etcd.CallAsync((invoker, options) => new KV.KVClient(invoker).RangeAsync(request, options), token);
            Check(reply.Header);
            return reply;
        }
        catch (EtcdException e) when (e.Message.EndsWith("required revision has been compacted", StringComparison.Ordinal))
        {
            throw new HistoryLostException($"etcd has compacted revision {request.Revision}");
        }
    }

    private void Check(ResponseHeader header)
    {
        if ((_cluster ??= header.ClusterId) != header.ClusterId)
        {
            throw new CommandException(
                ExitCode.Failed, $"--from points to more than one etcd cluster: cluster {header.ClusterId:x} responded instead of "
                    + $"{Source}",
                "all endpoints in --from must belong to the same cluster");
        }
    }
}
