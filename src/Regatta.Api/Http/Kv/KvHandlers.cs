using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Sessions;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Kv.Conditional;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Options;

namespace Regatta.Api.Http.Kv;

/// <summary>Translates the requests of the <see cref="Routes"/> to operations of the server, and the results to replies.</summary>
internal sealed class KvHandlers(
    ReadPipeline reads, BlockingReads blocking, Listings listings, WritePipeline writes, ConditionalWrites conditional,
    LeaseOperations leases, WatchHub watches, Acknowledgements acknowledgements, StalenessTrailers staleness, OpenStreams streams,
    ServerOptions options)
{
    private static readonly TimeSpan MaxWait = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan MaxTtl = TimeSpan.FromDays(3650);

    public async Task<Reply> GetAsync(KvRequest request)
    {
        RangeQuery query = new(KeyRange.Single(request.Key()), Limit: 0, KeysOnly: false, CountOnly: false);
        ReadResult read = await ReadAsync(request, query, request.Recency(), one => request.Preconditions.IsKnown(TagOf(one.Page!)));
        if (TagOf(read.Page!) is not { } tag)
            return Reply.Of(request.KeyNotFound()) with { Revision = read.Header.Revision };
        if (!request.Preconditions.PassesIfMatch(tag))
            throw new ServerException(
                ErrorKind.ConditionFailed,
                "the key has changed, and no longer has the ETag in If-Match; leave out If-Match to read the current value");
        Reply reply = request.Preconditions.IsKnown(tag) ? Reply.NotModified : Reply.OfValue(read.Page!.Records[0].Value);
        return reply with
        {
            ETag = Preconditions.Quote(tag),
            Revision = read.Header.Revision,
            ContentType = request.Preferences.ContentType,
        };

        static string? TagOf(RangePage page) => page.Records is [var record] ? RecordTag.Of(record) : null;
    }

    public async Task<Reply> ListAsync(KvRequest request)
    {
        ListCursor? cursor = request.Text(Parameter.Cursor) is { Length: > 0 } text ? ResumeTokens.ParseCursor(text) : null;
        (KeyRange keys, Recency recency) = listings.Next(request.Table, request.Bytes(Parameter.Prefix), request.Recency(), cursor);
        long limit = request.Number(Parameter.Limit, 1, Parameter.MaxLimit) ?? Parameter.DefaultLimit;
        RangeQuery query = new(keys, limit, request.Flag(Parameter.KeysOnly), CountOnly: false);
        ReadResult read = await ReadAsync(request, query, recency, one => request.Preconditions.IsKnown(TagOf(one)));
        ResumePoint origin = listings.OriginOf(request.Table, read.Header, cursor);
        string tag = TagOf(read);
        Reply reply = request.Preconditions.IsKnown(tag)
            ? Reply.NotModified
            : new Reply(StatusCodes.Status200OK, Page.Of(read, origin, query.KeysOnly), Page.SizeOf(read.Page!));
        // The ETag is weak because two responses with the same ETag can differ: the body includes the table's revision, which also changes
        // when keys outside this listing are written.
        return reply with { ETag = "W/" + Preconditions.Quote(tag), Revision = read.Header.Revision };

        // Returns the listing's ETag. If it matches one that the client sent, the reply is a 304, and the client will watch from the
        // revision of its cached listing. So return the client's ETag only if the content is unchanged and a watch can still start from
        // that revision.
        string TagOf(ReadResult result)
        {
            string content = RecordTag.Of(result.Page!);
            return request.Preconditions.KnownTags.FirstOrDefault(
                    known => ResumeTokens.OriginIn(known, content) is { } earlier && listings.CanResume(request.Table, earlier))
                ?? ResumeTokens.ListingTag(listings.OriginOf(request.Table, result.Header, cursor), content);
        }
    }

    public async Task<Reply> PutAsync(KvRequest request)
    {
        Call call = InSession(request);
        long ttl = (long)Math.Ceiling(request.Duration(Parameter.Ttl, MaxTtl).TotalSeconds);
        KeyCondition? condition = request.Preconditions.OfWrite();
        TxnOp.Put put = new(request.Key(), await request.ReadBodyAsync(options.MaxRequestBytes), WantPrevious: false);
        WriteResult written = await (condition is not null ? conditional.ExecuteAsync(call, request.Table, put, condition, ttl)
            : ttl > 0 ? leases.PutWithTtlAsync(call, request.Table, put, ttl)
            : writes.ExecuteAsync(call, request.Table, Commands.Put(put)));
        return Reply.Of(written) with { ETag = Preconditions.Quote(RecordTag.Of(written.Header.Revision, put.Value.Span)) };
    }

    public Task<Reply> DeleteAsync(KvRequest request) => DeleteAsync(request, KeyRange.Single(request.Key()));

    /// <summary>Deletes all keys with a prefix. Refuses an empty prefix, which usually comes from an unset shell variable.</summary>
    public Task<Reply> DeletePrefixAsync(KvRequest request) => request.Bytes(Parameter.DeletedPrefix) is { Length: > 0 } prefix
        ? DeleteAsync(request, KeyRange.WithPrefix(prefix))
        : throw KvRequest.Invalid("the request names no keys to delete; name a key in the path, or add a non-empty ?prefix=PREFIX");

    public Task WatchAsync(KvRequest request)
    {
        KeyRange keys = (request.Bytes(Parameter.WatchedKey), request.Bytes(Parameter.Prefix)) switch
        {
            (null, var prefix) => KeyRange.WithPrefix(prefix),
            (var key, null) => KeyRange.Single(key),
            _ => throw KvRequest.Invalid("use either key or prefix, not both"),
        };
        string? id = request.Text(Parameter.LastEventId) is { Length: > 0 } last ? last : request.Text(Parameter.After);
        ResumePoint? from = id is null ? null : ResumeTokens.ParseEventId(id);
        WatchCommand.Create watch = new(
            Id: 1, request.Table, new WatchedKeys(keys, WithPrevious: false), from?.Start ?? default, WantsProgress: true,
            from?.Incarnation);
        return streams.RunAsync(request.Context, token => watches.RunAsync(request.Call, new EventStream(request.Http, watch), token));
    }

    public async Task<Reply> AcknowledgeAsync(KvRequest request)
    {
        Protocol.V1Ext.AcknowledgeRequest answer = new()
        {
            Table = request.Table.ToStringUtf8(),
            Revision = request.Number(Parameter.ReadRevision, 1, long.MaxValue) ?? 0,
            Application = request.Text(Parameter.Application) ?? "",
            Rejected = request.Flag(Parameter.Rejected),
            Reason = request.Text(Parameter.Reason) ?? "",
        };
        return new Reply(StatusCodes.Status200OK, new Acknowledged((await acknowledgements.AddAsync(request.Call, answer)).Release));
    }

    /// <summary>
    /// Starts a session if the request has none. Every write thus returns a session token, and clients need no separate request to get one.
    /// </summary>
    private static Call InSession(KvRequest request)
    {
        request.Call.Session ??= SessionToken.Empty;
        return request.Call;
    }

    private async Task<Reply> DeleteAsync(KvRequest request, KeyRange keys)
    {
        Call call = InSession(request);
        TxnOp.DeleteRange delete = new(keys, WantPrevious: false, WantCount: false);
        return Reply.Of(await (request.Preconditions.OfWrite() is { } condition
            ? conditional.ExecuteAsync(call, request.Table, delete, condition, ttl: 0)
            : writes.ExecuteAsync(call, request.Table, new DeleteRangeCommand(keys, WantPrevious: false, WantCount: false))));
    }

    private async Task<ReadResult> ReadAsync(KvRequest request, RangeQuery range, Recency recency, Func<ReadResult, bool> isKnown)
    {
        Query.Paged query = new(range, At: 0);
        TimeSpan wait = request.Bytes(Parameter.Wait) is null
            ? request.Preferences.Wait(MaxWait)
            : request.Duration(Parameter.Wait, MaxWait);
        ReadResult read = default;
        if (wait == TimeSpan.Zero)
        {
            read = await reads.ExecuteAsync(request.Call, request.Table, query, recency);
        }
        else
        {
            await streams.RunAsync(request.Context, async token => read = await blocking.ReadAsync(
                request.Call, request.Table, query, recency, isKnown, wait, token));
        }

        staleness.Add(request.Context, read.Origin);
        return read;
    }
}
