using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Sessions;
using Regatta.Server.Calls;

namespace Regatta.Api.Http.Kv;

internal enum ParameterLocation
{
    Path,
    Query,
    Header,
}

/// <summary>An input of a <see cref="KvHttpRoute"/>, or a header of its response. Descriptions appear in /openapi.json.</summary>
internal sealed record HttpParameter(ParameterLocation Location, string Name, Type Type, string Description)
{
    public const int DefaultPageSize = 1000;
    public const int MaxPageSize = 10_000;

    public static readonly HttpParameter Table =
        new(ParameterLocation.Path, "table", typeof(string), "The table's name.") { IsRequired = true };

    public static readonly HttpParameter Key =
        new(ParameterLocation.Path, "key", typeof(string), "The key. It may contain slashes.") { IsRequired = true };

    public static readonly HttpParameter Prefix = Query<string>("prefix", "Only keys that start with this. The default is all keys.");

    public static readonly HttpParameter PrefixToDelete = Prefix with { Description = "Must not be empty.", IsRequired = true };

    public static readonly HttpParameter WatchedKey = Query<string>("key", "Only this key. Cannot be combined with prefix.");

    public static readonly HttpParameter Limit =
        Query<long>("limit", $"Keys per page: 1 to {MaxPageSize}. The default is {DefaultPageSize}.");

    public static readonly HttpParameter PageCursor = Query<string>("cursor", "The next_cursor of the previous page.");

    public static readonly HttpParameter KeysOnly = Query<bool>("keys_only", "Leave out the values.");

    public static readonly HttpParameter Ttl = Query<string>("ttl", "Delete the key after this time, such as 30s or 1h.");

    public static readonly HttpParameter ShowTtl =
        Query<bool>("show_ttl", "Report when the key expires. For a key with a lease, this asks the leader site.");

    public static readonly HttpParameter LongPollWait = Query<string>(
        "wait", "Wait up to this long, such as 30s, for the ETag to differ from If-None-Match. Without it, wait for the key to exist.");

    public static readonly HttpParameter ETagQuery = Query<string>("etag", "Overrides If-None-Match, which a caching proxy may remove.");

    public static readonly HttpParameter Consistency = Query<ReadConsistency>(
        "consistency", "Which writes the read must see: this node's (the default), this site's, or those of all sites.");

    public static readonly HttpParameter MinRevision = Query<long>("min_revision", "The read must see at least this revision.");

    public static readonly HttpParameter PastRevision =
        Query<long>("revision", "Read the table as it was at this revision. Send it with every page. Cannot be combined with wait.");
    public static readonly HttpParameter MaxStaleness = Query<string>(
        "max_staleness", "The read must see all writes older than this, such as 2s.");

    public static readonly HttpParameter AfterEventId = Query<string>("after", "Start after this event id. The default is to start now.");

    public static readonly HttpParameter ReadRevision =
        Query<long>("revision", "The regatta-revision of the read, or the revision of the event.") with { IsRequired = true };

    public static readonly HttpParameter ApplicationName =
        Query<string>("application", "Identifies the instance, such as shop@host-3.") with { IsRequired = true };

    public static readonly HttpParameter ReleaseRejected = Query<bool>("rejected", "The application cannot use what it has read.");

    public static readonly HttpParameter RejectionReason =
        Query<string>("reason", "Required for a rejection. It appears in the release's log.");

    public static readonly HttpParameter LastEventId = Header<string>("Last-Event-ID", "Resume after this event id. Overrides after.");

    public static readonly HttpParameter IfMatch = Header<string>("If-Match", "Fail with 412 unless the key has this ETag; * matches any.");

    public static readonly HttpParameter IfNoneMatch =
        Header<string>("If-None-Match", "Answer with 304 if the result still has this ETag.");

    public static readonly HttpParameter IfAbsent = IfNoneMatch with { Description = "Send * to fail with 412 if the key exists." };

    public static readonly HttpParameter Prefer = Header<string>("Prefer", "Send wait=SECONDS instead of the query parameter wait.");

    public static readonly HttpParameter SessionTokenHeader = Header<string>(
        SessionToken.MetadataName, "A session token. Send the last one that you received to read your own writes anywhere.");

    public static readonly HttpParameter ForwardToLeaderHeader = Header<string>(
        ForwardedCallHeaders.AllowForwardHeader, "Send true to let the leader site answer if this site is too stale.");

    public static readonly HttpParameter ObserverOnlyHeader = Header<string>(
        ForwardedCallHeaders.ObserverOnlyHeader, "Send true if this request must not count for or against a staged release.");

    public static readonly HttpParameter ApplicationHeader = Header<string>(
        ForwardedCallHeaders.ApplicationNameHeader,
        "The percent-encoded name that you acknowledge releases under. They then wait for your answer.");

    public static readonly HttpParameter WriteMessageHeader =
        Header<string>(ForwardedCallHeaders.WriteMessageHeader, "A percent-encoded note for the key's history.");

    public static readonly HttpParameter ETag = Header<string>("ETag", "Identifies this state of the key or page, at every site.");

    public static readonly HttpParameter RevisionHeader = Header<long>("regatta-revision", "The table's revision.");

    public static readonly HttpParameter TtlHeader =
        Header<long>("regatta-ttl-seconds", "With show_ttl: the time that the key has left. Absent if it never expires.");

    public static readonly HttpParameter StalenessHeader = Header<long>(
        StalenessTrailers.StalenessTrailerName, "An upper bound on the age of the data. Absent if it is unknown.");

    public static readonly HttpParameter AnsweringSiteHeader = Header<string>(StalenessTrailers.SiteTrailerName, "The site that answered.");

    public bool IsRequired { get; private init; }

    private static HttpParameter Query<T>(string name, string description) => new(ParameterLocation.Query, name, typeof(T), description);

    private static HttpParameter Header<T>(string name, string description) => new(ParameterLocation.Header, name, typeof(T), description);
}
