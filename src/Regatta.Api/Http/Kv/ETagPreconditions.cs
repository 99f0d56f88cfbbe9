using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Primitives;
using Microsoft.Net.Http.Headers;
using Regatta.Server.Kv.Conditional;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Parses and evaluates a request's If-Match and If-None-Match headers (RFC 9110, section 13). A malformed or unsupported condition is an
/// error, because ignoring it could let a write overwrite a key by mistake.
/// </summary>
/// <remarks>
/// Contrary to the RFC, If-Match accepts weak ETags. A proxy that compresses a response marks its ETag as weak, but the ETag still
/// identifies one exact version of the key.
/// </remarks>
/// <param name="cachedTag">The query parameter <c>etag</c>, which overrides If-None-Match. Null if it is absent.</param>
internal sealed class ETagPreconditions(KvHttpRoute route, IHeaderDictionary headers, string? cachedTag)
{
    private readonly IList<EntityTagHeaderValue>? _ifMatch = Parse(route, HeaderNames.IfMatch, headers.IfMatch);
    private readonly IList<EntityTagHeaderValue>? _ifNoneMatch =
        Parse(route, HeaderNames.IfNoneMatch, cachedTag is null ? headers.IfNoneMatch : new StringValues(cachedTag));

    /// <summary>The ETags in If-None-Match (the versions that the client has cached), without quotes.</summary>
    public IEnumerable<string> IfNoneMatchTags => (_ifNoneMatch ?? []).Select(Unquote);

    public static string Quote(string tag) => $"\"{tag}\"";

    public bool PassesIfMatch(string tag) => _ifMatch is null || Contains(_ifMatch, tag);

    /// <summary>Whether the client's cached copy is up to date, according to If-None-Match.</summary>
    /// <param name="tag">
    /// The current ETag, or null if the key does not exist. For a missing key, the client is up to date only if it sent no ETag.
    /// </param>
    public bool IsNotModified(string? tag) => _ifNoneMatch is null ? tag is null : tag is not null && Contains(_ifNoneMatch, tag);

    public KeyCondition? GetWriteCondition() => (_ifMatch, _ifNoneMatch) switch
    {
        (null, null) => null,
        (null, [{ Tag.Value: "*" }]) => new KeyCondition(Exists: false),
        ([{ Tag.Value: "*" }], null) => new KeyCondition(Exists: true),
        ({ } tags, null) => new KeyCondition(Exists: true, [.. tags.Select(Unquote)]),
        _ => throw KvHttpRequest.InvalidArgumentError("a write accepts either If-Match or `If-None-Match: *`"),
    };

    private static string Unquote(EntityTagHeaderValue tag) => tag.Tag.Value!.Trim('"');

    private static bool Contains(IList<EntityTagHeaderValue> tags, string tag) =>
        tags.Any(candidate => candidate.Tag == "*" || Unquote(candidate) == tag);

    private static IList<EntityTagHeaderValue>? Parse(KvHttpRoute route, string name, StringValues values)
    {
        // Treat an empty If-None-Match on a read as absent: a polling script sends one before it has its first ETag.
        if (values.Count == 0 || (route.IsRead && name == HeaderNames.IfNoneMatch && values == ""))
            return null;
        if (!route.Parameters.Any(parameter => parameter.Name == name))
            throw KvHttpRequest.InvalidArgumentError($"{route.Verb} {route.Path} does not support {name}");
        if (!EntityTagHeaderValue.TryParseStrictList(values, out IList<EntityTagHeaderValue>? tags))
            throw KvHttpRequest.InvalidArgumentError($"{name} must be * or an ETag from an earlier response, including its double quotes");
        return tags;
    }
}
