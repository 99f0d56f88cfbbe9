using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Running;
using Regatta.Protocol.Etcd;

namespace Regatta.Cli.Imports;

/// <summary>
/// Reads the keys, changes and leases of one etcd cluster, and never writes to it. Methods throw <see cref="EtcdHistoryLostException"/> if
/// etcd has compacted a required revision, and <see cref="EtcdException"/> if a call fails. Not thread-safe.
/// </summary>
internal sealed class EtcdReader(EtcdConnection etcd)
{
    private const int TargetPageBytes = 4 << 20;
    private const int InitialPageKeys = 100;

    /// <summary>High, because each request is expensive: etcd counts all remaining keys in the range every time.</summary>
    private const int MaxPageKeys = 10_000;

    /// <summary>Once a batch of changes reaches this size, it ends at the next revision boundary.</summary>
    private const int TargetBatchBytes = 1 << 20;

    private const int MaxConcurrentLeaseLookups = 64;

    private static readonly ByteString ZeroKey = ByteString.CopyFrom(0);

    private ulong? _clusterId;

    /// <summary>Only valid after the first call to <see cref="GetRevisionAsync"/>.</summary>
    public string SourceName => $"etcd cluster {_clusterId:x}";

    /// <summary>Gets etcd's current revision with a linearizable read.</summary>
    public async Task<long> GetRevisionAsync(CancellationToken token) =>
        (await RangeAsync(new RangeRequest { Key = ZeroKey, CountOnly = true }, token)).Header.Revision;

    /// <summary>Returns <paramref name="minRevision"/> if etcd still has that revision, or else the oldest revision that it has.</summary>
    public async Task<long> FindOldestRevisionAsync(long minRevision, CancellationToken token)
    {
        try
        {
            await RangeAsync(new RangeRequest { Key = ZeroKey, CountOnly = true, Revision = minRevision }, token);
        }
        catch (EtcdHistoryLostException)
        {
            try
            {
                await ReadChangesAsync(minRevision, minRevision + 1, prevKv: false, token).AnyAsync(token);
            }
            catch (EtcdHistoryLostException e) when (e.CompactRevision > 0)
            {
                // etcd reports its compaction revision only to a watch, not to a range request.
                return e.CompactRevision;
            }
        }

        return minRevision;
    }

    /// <summary>Reads all of etcd's keys at the given revision, and yields them in key order, one page at a time.</summary>
    public async IAsyncEnumerable<IReadOnlyList<KeyValue>> ReadKeysAsync(long revision, [EnumeratorCancellation] CancellationToken token)
    {
        RangeRequest request = new() { Key = ZeroKey, RangeEnd = ZeroKey, Revision = revision, Limit = InitialPageKeys };
        while (true)
        {
            RangeResponse page;
            try
            {
                page = await RangeAsync(request, token);
            }
            catch (EtcdException e) when (e.Status == StatusCode.ResourceExhausted && request.Limit > 1)
            {
                // The page was too large because its values are much bigger than earlier ones. Retry with fewer keys.
                request.Limit = Math.Clamp(request.Limit / 10, 1, InitialPageKeys);
                continue;
            }

            yield return page.Kvs;
            if (!page.More)
                yield break;
            request.Key = ByteString.CopyFrom([.. page.Kvs[^1].Key.Span, 0]);
            request.Limit = Math.Clamp(request.Limit * TargetPageBytes / page.CalculateSize(), 1, Math.Min(4 * request.Limit, MaxPageKeys));
        }
    }

    /// <summary>
    /// Yields the changes with <c>after &lt; revision &lt;= until</c> in batches. No revision is skipped or split across batches.
    /// </summary>
    public async IAsyncEnumerable<IReadOnlyList<Event>> ReadChangesAsync(
        long after, long until, bool prevKv, [EnumeratorCancellation] CancellationToken token)
    {
        if (after >= until)
            yield break;
        List<Event> batch = [];
        (long lastRevision, long bytes) = (after, 0);
        // Start one revision early. If a watch starts exactly at the compaction revision, older etcd versions silently omit that revision's
        // deletions. Without fragments, etcd would send up to 1,000 revisions of any size in one message.
        WatchCreateRequest request = new() { Key = ZeroKey, RangeEnd = ZeroKey, StartRevision = after, PrevKv = prevKv, Fragment = true };
        await foreach ((WatchResponse response, bool hasNext) in WatchAsync(request, token))
        {
            foreach (Event change in response.Events.Where(change => change.Kv.ModRevision > after && change.Kv.ModRevision <= until))
            {
                long revision = change.Kv.ModRevision;
                if (revision != lastRevision && revision != lastRevision + 1)
                    throw new EtcdHistoryLostException($"etcd sent revision {revision} after revision {lastRevision}");
                if (revision != lastRevision && bytes >= TargetBatchBytes)
                {
                    yield return batch;
                    (batch, bytes) = ([], 0);
                }

                batch.Add(change);
                (lastRevision, bytes) = (revision, bytes + change.CalculateSize());
            }

            // A fragment can end inside a revision. Any other response ends with a whole one.
            long completeRevision = response.Events is [.., var last] ? last.Kv.ModRevision - (response.Fragment ? 1 : 0) : 0;
            bool isDone = completeRevision >= until;
            if (isDone && lastRevision < until)
                throw new EtcdHistoryLostException($"etcd skipped revision {lastRevision + 1}");
            // If the next response has already arrived, keep filling the batch, so that the import needs fewer commits.
            bool isPause = !hasNext && !response.Fragment;
            if (batch.Count > 0 && (isDone || isPause))
            {
                yield return batch;
                (batch, bytes) = ([], 0);
            }

            if (isDone)
                yield break;
        }
    }

    public async Task<IEnumerable<long>> ListLeaseIdsAsync(CancellationToken token)
    {
        // An etcd member lists leases from its local state, so first bring it up to date with a linearizable read.
        await GetRevisionAsync(token);
        LeaseLeasesResponse response = await etcd.CallAsync(
            static (invoker, options) => new Lease.LeaseClient(invoker).LeaseLeasesAsync(new(), options), token);
        return response.Leases.Select(static lease => lease.ID);
    }

    /// <summary>Returns the granted TTL in seconds of each given lease that still exists.</summary>
    public async Task<IReadOnlyDictionary<long, long>> GetLeaseTtlsAsync(IEnumerable<long> leases, CancellationToken token)
    {
        ConcurrentDictionary<long, long> ttls = new();
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = MaxConcurrentLeaseLookups, CancellationToken = token };
        await Parallel.ForEachAsync(leases.Where(static id => id != 0).Distinct(), parallel, async (id, callToken) =>
        {
            LeaseTimeToLiveResponse lease = await etcd.CallAsync(
                (invoker, options) => new Lease.LeaseClient(invoker).LeaseTimeToLiveAsync(new() { ID = id }, options), callToken);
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
        await GetRevisionAsync(token);
        var (stream, handleError) = etcd.Watch(token);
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
                if (!await stream.ResponseStream.MoveNext(token))
                    throw new RpcException(new Status(StatusCode.Unavailable, "the watch has ended"));
                return ValidateResponse(stream.ResponseStream.Current);
            }
            catch (RpcException e)
            {
                throw handleError(e);
            }
        }
    }

    private WatchResponse ValidateResponse(WatchResponse response)
    {
        if (response.CompactRevision is > 0 and var compacted)
            throw new EtcdHistoryLostException($"etcd was compacted at revision {compacted}") { CompactRevision = compacted };
        if (response.Canceled)
            throw new RpcException(new Status(StatusCode.PermissionDenied, $"the watch was refused: {response.CancelReason}"));
        VerifyClusterId(response.Header);
        return response;
    }

    private async Task<RangeResponse> RangeAsync(RangeRequest request, CancellationToken token)
    {
        try
        {
            RangeResponse reply = await etcd.CallAsync((invoker, options) => new KV.KVClient(invoker).RangeAsync(request, options), token);
            VerifyClusterId(reply.Header);
            return reply;
        }
        catch (EtcdException e) when (e.Message.EndsWith("required revision has been compacted", StringComparison.Ordinal))
        {
            throw new EtcdHistoryLostException($"etcd has compacted revision {request.Revision}");
        }
    }

    private void VerifyClusterId(ResponseHeader header)
    {
        if ((_clusterId ??= header.ClusterId) != header.ClusterId)
        {
            throw new CommandException(
                ExitCode.Failed, $"--from points to more than one etcd cluster: cluster {header.ClusterId:x} responded instead of "
                    + $"{SourceName}",
                "all endpoints in --from must belong to the same cluster");
        }
    }
}
