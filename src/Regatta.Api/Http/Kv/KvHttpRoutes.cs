using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Transport;
using static Regatta.Api.Http.Kv.HttpParameter;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Describes one operation of the HTTP API. Exactly one handler is set: <see cref="Handler"/> for a single response, or
/// <see cref="StreamHandler"/> for a stream of events.
/// </summary>
/// <param name="Name">The operation's name in metrics, the audit log and generated clients.</param>
/// <param name="ResponseType">The type of the response body, or of each event in a stream. <c>byte[]</c> stands for a raw value.</param>
internal sealed record KvHttpRoute(string Name, string Verb, string Path, Type ResponseType, string Summary) : IMethod, INonProtobufRequest
{
    public required HttpParameter[] Parameters { get; init; }

    public HttpParameter[] ResponseHeaders { get; init; } = [];

    public Func<KvHttpHandlers, KvHttpRequest, Task<KvHttpReply>>? Handler { get; init; }

    public Func<KvHttpHandlers, KvHttpRequest, Task>? StreamHandler { get; init; }

    public bool IsRead => HttpMethods.IsGet(Verb);

    public bool HasBody => HttpMethods.IsPut(Verb) && Parameters.Contains(Key);

    public string[] Verbs => IsRead && StreamHandler is null ? [Verb, HttpMethods.Head] : [Verb];

    public MethodType Type => StreamHandler is null ? MethodType.Unary : MethodType.ServerStreaming;

    public string ServiceName => "regatta.v1.HTTP";

    public string FullName => $"/{ServiceName}/{Name}";
}

/// <summary>The operations of the HTTP API. This table drives dispatch, the check for unknown parameters, and /openapi.json.</summary>
internal static class KvHttpRoutes
{
    private const string KeyPath = "/v1/kv/{table}/{key}";
    private const string TablePath = "/v1/kv/{table}";

    private static readonly HttpParameter[] ReadParameters =
        [LongPollWait, ETagQuery, Consistency, MinRevision, PastRevision, MaxStaleness, IfNoneMatch, Prefer, SessionTokenHeader,
            ForwardToLeaderHeader, ObserverOnlyHeader, ApplicationHeader];

    public static KvHttpRoute[] All { get; } =
    [
        new("GetKey", HttpMethods.Get, KeyPath, typeof(byte[]), "Read a key's value.")
        {
            Parameters = [Table, Key, .. ReadParameters, IfMatch, ShowTtl],
            ResponseHeaders = [ETag, RevisionHeader, TtlHeader, StalenessHeader, AnsweringSiteHeader, SessionTokenHeader],
            Handler = static (handlers, request) => handlers.GetAsync(request),
        },
        new("PutKey", HttpMethods.Put, KeyPath, typeof(Written), "Store the request body as a key's value.")
        {
            Parameters = [Table, Key, Ttl, IfMatch, IfAbsent, SessionTokenHeader, WriteMessageHeader],
            ResponseHeaders = [ETag, RevisionHeader, SessionTokenHeader],
            Handler = static (handlers, request) => handlers.PutAsync(request),
        },
        new("DeleteKey", HttpMethods.Delete, KeyPath, typeof(Written), "Delete a key, if it exists.")
        {
            Parameters = [Table, Key, IfMatch, SessionTokenHeader, WriteMessageHeader],
            ResponseHeaders = [RevisionHeader, SessionTokenHeader],
            Handler = static (handlers, request) => handlers.DeleteAsync(request),
        },
        new("ListKeys", HttpMethods.Get, TablePath, typeof(Page), "List keys and their values, in key order.")
        {
            Parameters = [Table, Prefix, KeysOnly, Limit, PageCursor, .. ReadParameters],
            ResponseHeaders = [ETag, RevisionHeader, StalenessHeader, AnsweringSiteHeader, SessionTokenHeader],
            Handler = static (handlers, request) => handlers.ListAsync(request),
        },
        new("DeleteKeys", HttpMethods.Delete, TablePath, typeof(Written), "Delete all keys that start with a prefix, in one revision.")
        {
            Parameters = [Table, PrefixToDelete, SessionTokenHeader, WriteMessageHeader],
            ResponseHeaders = [RevisionHeader, SessionTokenHeader],
            Handler = static (handlers, request) => handlers.DeletePrefixAsync(request),
        },
        new("WatchKeys", HttpMethods.Get, "/v1/watch/{table}", typeof(KeyEvent), "Stream changes as server-sent events.")
        {
            Parameters = [Table, Prefix, WatchedKey, AfterEventId, LastEventId, ObserverOnlyHeader, ApplicationHeader],
            StreamHandler = static (handlers, request) => handlers.WatchAsync(request),
        },
        new("Acknowledge", HttpMethods.Put, "/v1/acknowledge/{table}", typeof(Acknowledged), "Accept or reject a staged release.")
        {
            Parameters = [Table, ReadRevision, ApplicationName, ReleaseRejected, RejectionReason],
            Handler = static (handlers, request) => handlers.AcknowledgeReleaseAsync(request),
        },
    ];
}
