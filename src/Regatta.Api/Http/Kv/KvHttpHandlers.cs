using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Sessions;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Features.Releases.Readers;
using Regatta.Server.Kv.Conditional;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;

namespace Regatta.Api.Http.Kv;

internal sealed class KvHttpHandlers(
    ReadPipeline reads, LongPollReads blocking, PagedKeyListings listings, WritePipeline writes, ConditionalWrites conditional,
    LeaseOperations leases, WatchHub watches, StalenessTrailers staleness,
    StreamShutdownCanceller streams, ResumeTokens tokens, ServerOptions options, ReleaseAckHandler? acknowledgements = null)
{
    private static readonly TimeSpan MaxLongPollWait = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan MaxKeyTtl = TimeSpan.FromDays(3650);

    public async Task<KvHttpReply> GetAsync(KvHttpRequest request)
    {
        RangeQuery query = new(KeyRange.Single(request.GetKey()), Limit: 0, KeysOnly: false, CountOnly: false);
        ReadResult read = await ReadAsync(
            request, query, request.GetReadConsistency(), candidate => request.Preconditions.IsNotModified(TagOf(candidate.Page!)));
        if (TagOf(read.Page!) is not { } tag)
            return KvHttpReply.Of(request.KeyNotFoundError()) with { Revision = read.Header.Revision };
        if (!request.Preconditions.PassesIfMatch(tag))
            throw new ServerException(
                ErrorKind.ConditionFailed,
                "the key has changed, and no longer has the ETag in If-Match; leave out If-Match to read the current value");
        KvHttpReply reply = request.Preconditions.IsNotModified(tag)
            ? KvHttpReply.NotModified
            : KvHttpReply.OfValue(read.Page!.Records[0].Value);
        long? ttlSeconds = null;
        if (request.GetBool(HttpParameter.ShowTtl))
            ttlSeconds = await GetTtlAsync(request, read.Page!.Records[0]);
        return reply with
        {
            ETag = ETagPreconditions.Quote(tag),
            Revision = read.Header.Revision,
            ContentType = request.Preferences.OpaBundleContentType,
            TtlSeconds = ttlSeconds,
        };

        static string? TagOf(RangePage page) => page.Records is [var record] ? RecordETag.Compute(record) : null;
    }

    public async Task<KvHttpReply> ListAsync(KvHttpRequest request)
    {
        ListCursor? cursor = request.GetString(HttpParameter.PageCursor) is { Length: > 0 } text ? tokens.ParseCursor(text) : null;
        (KeyRange keys, FreshnessRequirement requirement) =
            listings.PlanNextPage(request.Table, request.GetBytes(HttpParameter.Prefix), request.GetReadConsistency(), cursor);
        long limit = request.GetNumber(HttpParameter.Limit, 1, HttpParameter.MaxPageSize) ?? HttpParameter.DefaultPageSize;
        RangeQuery query = new(keys, limit, request.GetBool(HttpParameter.KeysOnly), CountOnly: false);
        ReadResult read = await ReadAsync(request, query, requirement, candidate => request.Preconditions.IsNotModified(TagOf(candidate)));
        WatchResumePoint origin = listings.GetWatchOrigin(request.Table, read.Header, cursor);
        string tag = TagOf(read);
        KvHttpReply reply = request.Preconditions.IsNotModified(tag)
            ? KvHttpReply.NotModified
            : new KvHttpReply(StatusCodes.Status200OK, Page.Of(read, origin, query.KeysOnly), Page.SizeOf(read.Page!));
        // The ETag is weak because two responses with the same ETag can differ: the body includes the table's revision, which also changes
        // when keys outside this listing are written.
        return reply with { ETag = "W/" + ETagPreconditions.Quote(tag), Revision = read.Header.Revision };

        // Returns the listing's ETag. If it matches one that the client sent, the reply is a 304, and the client will watch from the
        // revision of its cached listing. So return the client's ETag only if the content is unchanged and a watch can still start from
        // that revision.
        string TagOf(ReadResult result)
        {
            string contentTag = RecordETag.Compute(result.Page!);
            return request.Preconditions.IfNoneMatchTags.FirstOrDefault(
                    cachedTag => tokens.ParseListingTag(cachedTag, contentTag) is { } cachedOrigin
                        && listings.CanResume(request.Table, cachedOrigin))
                ?? ResumeTokens.FormatListingTag(listings.GetWatchOrigin(request.Table, result.Header, cursor), contentTag);
        }
    }

    public async Task<KvHttpReply> PutAsync(KvHttpRequest request)
    {
        Call call = EnsureSession(request);
        long ttl = (long)Math.Ceiling(request.GetDuration(HttpParameter.Ttl, MaxKeyTtl).TotalSeconds);
        KeyCondition? condition = request.Preconditions.GetWriteCondition();
        TxnOp.Put put = new(request.GetKey(), await request.ReadBodyAsync(options.MaxRequestBytes), WantPrevious: false);
        WriteResult writeResult;
        if (condition is not null)
            writeResult = await conditional.ExecuteAsync(call, request.Table, put, condition, ttl);
        else if (ttl > 0)
            writeResult = await leases.PutWithTtlAsync(call, request.Table, put, ttl);
        else
            writeResult = await writes.ExecuteAsync(call, request.Table, CommandForms.Put(put));

        return KvHttpReply.Of(writeResult) with
        {
            ETag = ETagPreconditions.Quote(RecordETag.Compute(writeResult.Header.Revision, put.Value.Span)),
        };
    }

    public Task<KvHttpReply> DeleteAsync(KvHttpRequest request) => DeleteAsync(request, KeyRange.Single(request.GetKey()));

    /// <summary>Refuses an empty prefix, which usually comes from an unset shell variable.</summary>
    public Task<KvHttpReply> DeletePrefixAsync(KvHttpRequest request)
    {
        if (request.GetBytes(HttpParameter.PrefixToDelete) is not { Length: > 0 } prefix)
        {
            throw KvHttpRequest.InvalidArgumentError(
                "the request names no keys to delete; name a key in the path, or add a non-empty ?prefix=PREFIX");
        }

        return DeleteAsync(request, KeyRange.WithPrefix(prefix));
    }

    public Task WatchAsync(KvHttpRequest request)
    {
        KeyRange keys = (request.GetBytes(HttpParameter.WatchedKey), request.GetBytes(HttpParameter.Prefix)) switch
        {
            (null, var prefix) => KeyRange.WithPrefix(prefix),
            (var key, null) => KeyRange.Single(key),
            _ => throw KvHttpRequest.InvalidArgumentError("use either key or prefix, not both"),
        };
        string? id = request.GetString(HttpParameter.LastEventId) is { Length: > 0 } lastEventId
            ? lastEventId
            : request.GetString(HttpParameter.AfterEventId);
        WatchResumePoint? from = id is null ? null : tokens.ParseEventId(id);
        WatchCommand.Create watch = new(
            Id: 1, request.Table, new WatchSubscription(keys, WithPrevious: false), from?.Start ?? default, WantsProgress: true,
            from?.Incarnation)
        {
            Epoch = from?.Epoch,
        };
        return streams.RunAsync(request.Context, token => watches.RunAsync(request.Call, new SseWatchStream(request.Http, watch), token));
    }

    public async Task<KvHttpReply> AcknowledgeReleaseAsync(KvHttpRequest request)
    {
        if (acknowledgements is null)
            throw new ServerException(ErrorKind.Unimplemented, "this node has no staged releases");
        Protocol.V1Ext.AcknowledgeRequest acknowledgement = new()
        {
            Table = request.Table.ToStringUtf8(),
            Revision = request.GetNumber(HttpParameter.ReadRevision, 1, long.MaxValue) ?? 0,
            Application = request.GetString(HttpParameter.ApplicationName) ?? "",
            Rejected = request.GetBool(HttpParameter.ReleaseRejected),
            Reason = request.GetString(HttpParameter.RejectionReason) ?? "",
        };
        return new KvHttpReply(
            StatusCodes.Status200OK, new Acknowledged((await acknowledgements.AcknowledgeAsync(request.Call, acknowledgement)).Release));
    }

    /// <summary>
    /// Starts a session if the request has none. Every write thus returns a session token, and clients need no separate request to get one.
    /// </summary>
    private static Call EnsureSession(KvHttpRequest request)
    {
        request.Call.Session ??= SessionToken.Empty;
        return request.Call;
    }

    /// <returns>The seconds that the key has left: 0 if its lease has ended since the read, and null if it has no lease.</returns>
    private async Task<long?> GetTtlAsync(KvHttpRequest request, KeyRecord record)
    {
        if (record.Header.LeaseId == 0)
            return null;
        return (await leases.GetAsync(request.Call, request.Table, record.Header.LeaseId, withKeys: false)).RemainingTtl;
    }

    private async Task<KvHttpReply> DeleteAsync(KvHttpRequest request, KeyRange keys)
    {
        Call call = EnsureSession(request);
        TxnOp.DeleteRange delete = new(keys, WantPrevious: false, WantCount: false);
        return KvHttpReply.Of(await (request.Preconditions.GetWriteCondition() is { } condition
            ? conditional.ExecuteAsync(call, request.Table, delete, condition, ttl: 0)
            : writes.ExecuteAsync(call, request.Table, new DeleteRangeCommand(keys, WantPrevious: false, WantCount: false))));
    }

    private async Task<ReadResult> ReadAsync(
        KvHttpRequest request, RangeQuery range, FreshnessRequirement requirement, Func<ReadResult, bool> isNotModified)
    {
        Query.Paged query = new(range, AtRevision: request.GetNumber(HttpParameter.PastRevision, 1, long.MaxValue) ?? 0);
        TimeSpan wait = request.GetBytes(HttpParameter.LongPollWait) is null
            ? request.Preferences.GetWaitTimeout(MaxLongPollWait)
            : request.GetDuration(HttpParameter.LongPollWait, MaxLongPollWait);
        if (query.AtRevision > 0 && wait != TimeSpan.Zero)
            throw KvHttpRequest.InvalidArgumentError("a past revision never changes; use either revision or wait, not both");
        ReadResult read = default;
        if (wait == TimeSpan.Zero)
        {
            read = await reads.ExecuteAsync(request.Call, request.Table, query, requirement);
        }
        else
        {
            await streams.RunAsync(request.Context, async token => read = await blocking.ReadAsync(
                request.Call, request.Table, query, requirement, isNotModified, wait, token));
        }

        staleness.Add(request.Context, read.Origin);
        return read;
    }
}
