using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Transport;
using static Regatta.Api.Http.Kv.Parameter;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Describes one operation of the HTTP API. Exactly one handler is set: <see cref="Answer"/> for a single response, or <see cref="Stream"/>
/// for a stream of events.
/// </summary>
/// <param name="Name">The operation's name in metrics, the audit log and generated clients.</param>
/// <param name="Returns">The type of the response body, or of each event in a stream. <c>byte[]</c> stands for a raw value.</param>
internal sealed record Route(string Name, string Verb, string Path, Type Returns, string Summary) : IMethod, IPlainRequest
{
    public required Parameter[] Parameters { get; init; }

    public Parameter[] ResponseHeaders { get; init; } = [];

    public Func<KvHandlers, KvRequest, Task<Reply>>? Answer { get; init; }

    public Func<KvHandlers, KvRequest, Task>? Stream { get; init; }

    public bool IsRead => HttpMethods.IsGet(Verb);

    public bool HasBody => HttpMethods.IsPut(Verb) && Parameters.Contains(Key);

    public string[] Verbs => IsRead && Stream is null ? [Verb, HttpMethods.Head] : [Verb];

    public MethodType Type => Stream is null ? MethodType.Unary : MethodType.ServerStreaming;

    public string ServiceName => "regatta.v1.HTTP";

    public string FullName => $"/{ServiceName}/{Name}";
}

/// <summary>The operations of the HTTP API. This table drives dispatch, the check for unknown parameters, and /openapi.json.</summary>
internal static class Routes
{
    private const string OneKey = "/v1/kv/{table}/{key}";
    private const string ManyKeys = "/v1/kv/{table}";

    private static readonly Parameter[] OfReads =
        [Wait, KnownTag, Consistency, MinRevision, MaxStaleness, IfNoneMatch, Prefer, Session, Forward, Observer, Answerer];

    public static Route[] All { get; } =
    [
        new("GetKey", HttpMethods.Get, OneKey, typeof(byte[]), "Read a key's value.")
        {
            Parameters = [Table, Key, .. OfReads, IfMatch],
            ResponseHeaders = [ETag, Revision, Staleness, Site, Session],
            Answer = static (handlers, request) => handlers.GetAsync(request),
        },
        new("PutKey", HttpMethods.Put, OneKey, typeof(Written), "Store the request body as a key's value.")
        {
            Parameters = [Table, Key, Ttl, IfMatch, IfAbsent, Session, Message],
            ResponseHeaders = [ETag, Revision, Session],
            Answer = static (handlers, request) => handlers.PutAsync(request),
        },
        new("DeleteKey", HttpMethods.Delete, OneKey, typeof(Written), "Delete a key, if it exists.")
        {
            Parameters = [Table, Key, IfMatch, Session, Message],
            ResponseHeaders = [Revision, Session],
            Answer = static (handlers, request) => handlers.DeleteAsync(request),
        },
        new("ListKeys", HttpMethods.Get, ManyKeys, typeof(Page), "List keys and their values, in key order.")
        {
            Parameters = [Table, Prefix, KeysOnly, Limit, Cursor, .. OfReads],
            ResponseHeaders = [ETag, Revision, Staleness, Site, Session],
            Answer = static (handlers, request) => handlers.ListAsync(request),
        },
        new("DeleteKeys", HttpMethods.Delete, ManyKeys, typeof(Written), "Delete all keys that start with a prefix, in one revision.")
        {
            Parameters = [Table, DeletedPrefix, Session, Message],
            ResponseHeaders = [Revision, Session],
            Answer = static (handlers, request) => handlers.DeletePrefixAsync(request),
        },
        new("WatchKeys", HttpMethods.Get, "/v1/watch/{table}", typeof(KeyEvent), "Stream changes as server-sent events.")
        {
            Parameters = [Table, Prefix, WatchedKey, After, LastEventId, Observer, Answerer],
            Stream = static (handlers, request) => handlers.WatchAsync(request),
        },
        new("Acknowledge", HttpMethods.Put, "/v1/acknowledge/{table}", typeof(Acknowledged), "Accept or reject a staged release.")
        {
            Parameters = [Table, ReadRevision, Application, Rejected, Reason],
            Answer = static (handlers, request) => handlers.AcknowledgeAsync(request),
        },
    ];
}
