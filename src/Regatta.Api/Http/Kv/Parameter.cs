using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.Sessions;
using Regatta.Server.Calls;

namespace Regatta.Api.Http.Kv;

/// <summary>Where a request carries a <see cref="Parameter"/>.</summary>
internal enum Place
{
    Path,
    Query,
    Header,
}

/// <summary>An input of a <see cref="Route"/>, or a header of its response. Descriptions appear in /openapi.json.</summary>
internal sealed record Parameter(Place In, string Name, Type Type, string Description)
{
    public const int DefaultLimit = 1000;
    public const int MaxLimit = 10_000;

    public static readonly Parameter Table = new(Place.Path, "table", typeof(string), "The table's name.") { IsRequired = true };

    public static readonly Parameter Key = new(Place.Path, "key", typeof(string), "The key. It may contain slashes.") { IsRequired = true };

    public static readonly Parameter Prefix = Query<string>("prefix", "Only keys that start with this. The default is all keys.");

    public static readonly Parameter DeletedPrefix = Prefix with { Description = "Must not be empty.", IsRequired = true };

    public static readonly Parameter WatchedKey = Query<string>("key", "Only this key. Cannot be combined with prefix.");

    public static readonly Parameter Limit = Query<long>("limit", $"Keys per page: 1 to {MaxLimit}. The default is {DefaultLimit}.");

    public static readonly Parameter Cursor = Query<string>("cursor", "The next_cursor of the previous page.");

    public static readonly Parameter KeysOnly = Query<bool>("keys_only", "Leave out the values.");

    public static readonly Parameter Ttl = Query<string>("ttl", "Delete the key after this time, such as 30s or 1h.");

    public static readonly Parameter Wait = Query<string>(
        "wait", "Wait up to this long, such as 30s, for the ETag to differ from If-None-Match. Without it, wait for the key to exist.");

    public static readonly Parameter KnownTag = Query<string>("etag", "Overrides If-None-Match, which a caching proxy may remove.");

    public static readonly Parameter Consistency = Query<ReadConsistency>(
        "consistency", "Which writes the read must see: this node's (the default), this site's, or those of all sites.");

    public static readonly Parameter MinRevision = Query<long>("min_revision", "The read must see at least this revision.");

    public static readonly Parameter MaxStaleness = Query<string>(
        "max_staleness", "The read must see all writes older than this, such as 2s.");

    public static readonly Parameter After = Query<string>("after", "Start after this event id. The default is to start now.");

    public static readonly Parameter ReadRevision =
        Query<long>("revision", "The regatta-revision of the read, or the revision of the event.") with { IsRequired = true };

    public static readonly Parameter Application =
        Query<string>("application", "Identifies the instance, such as shop@host-3.") with { IsRequired = true };

    public static readonly Parameter Rejected = Query<bool>("rejected", "The application cannot use what it has read.");

    public static readonly Parameter Reason = Query<string>("reason", "Required for a rejection. It appears in the release's log.");

    public static readonly Parameter LastEventId = Header<string>("Last-Event-ID", "Resume after this event id. Overrides after.");

    public static readonly Parameter IfMatch = Header<string>("If-Match", "Fail with 412 unless the key has this ETag; * matches any.");

    public static readonly Parameter IfNoneMatch = Header<string>("If-None-Match", "Answer with 304 if the result still has this ETag.");

    public static readonly Parameter IfAbsent = IfNoneMatch with { Description = "Send * to fail with 412 if the key exists." };

    public static readonly Parameter Prefer = Header<string>("Prefer", "Send wait=SECONDS instead of the query parameter wait.");

    public static readonly Parameter Session = Header<string>(
        SessionToken.MetadataName, "A session token. Send the last one that you received to read your own writes anywhere.");

    public static readonly Parameter Forward = Header<string>(
        SiteMetadata.Forward, "Send true to let the leader site answer if this site is too stale.");

    public static readonly Parameter Observer = Header<string>(
        SiteMetadata.Observer, "Send true if this request must not count for or against a staged release.");

    public static readonly Parameter Answerer = Header<string>(
        SiteMetadata.Application, "The percent-encoded name that you acknowledge releases under. They then wait for your answer.");

    public static readonly Parameter Message = Header<string>(SiteMetadata.Message, "A percent-encoded note for the key's history.");

    public static readonly Parameter ETag = Header<string>("ETag", "Identifies this state of the key or page, at every site.");

    public static readonly Parameter Revision = Header<long>("regatta-revision", "The table's revision.");

    public static readonly Parameter Staleness = Header<long>(
        StalenessTrailers.StalenessName, "An upper bound on the age of the data. Absent if it is unknown.");

    public static readonly Parameter Site = Header<string>(StalenessTrailers.SiteName, "The site that answered.");

    public bool IsRequired { get; private init; }

    private static Parameter Query<T>(string name, string description) => new(Place.Query, name, typeof(T), description);

    private static Parameter Header<T>(string name, string description) => new(Place.Header, name, typeof(T), description);
}
