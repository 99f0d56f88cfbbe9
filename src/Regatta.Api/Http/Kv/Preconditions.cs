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
/// <param name="knownTag">The query parameter <c>etag</c>, which overrides If-None-Match. Null if it is absent.</param>
internal sealed class Preconditions(Route route, IHeaderDictionary headers, string? knownTag)
{
    private readonly IList<EntityTagHeaderValue>? _match = Parse(route, HeaderNames.IfMatch, headers.IfMatch);
    private readonly IList<EntityTagHeaderValue>? _noneMatch =
        Parse(route, HeaderNames.IfNoneMatch, knownTag is null ? headers.IfNoneMatch : new StringValues(knownTag));

    /// <summary>The ETags in If-None-Match (the versions that the client has cached), without quotes.</summary>
    public IEnumerable<string> KnownTags => (_noneMatch ?? []).Select(Unquote);

    public static string Quote(string tag) => $"\"{tag}\"";

    public bool PassesIfMatch(string tag) => _match is null || Contains(_match, tag);

    /// <summary>Whether the client's cached copy is up to date, according to If-None-Match.</summary>
    /// <param name="tag">
    /// The current ETag, or null if the key does not exist. For a missing key, the client is up to date only if it sent no ETag.
    /// </param>
    public bool IsKnown(string? tag) => _noneMatch is null ? tag is null : tag is not null && Contains(_noneMatch, tag);

    /// <summary>Returns the condition that the headers impose on a write, or null if the write is unconditional.</summary>
    public KeyCondition? OfWrite() => (_match, _noneMatch) switch
    {
        (null, null) => null,
        (null, [{ Tag.Value: "*" }]) => new KeyCondition(Exists: false),
        ([{ Tag.Value: "*" }], null) => new KeyCondition(Exists: true),
        ({ } tags, null) => new KeyCondition(Exists: true, [.. tags.Select(Unquote)]),
        _ => throw KvRequest.Invalid("a write accepts either If-Match or `If-None-Match: *`"),
    };

    private static string Unquote(EntityTagHeaderValue tag) => tag.Tag.Value!.Trim('"');

    private static bool Contains(IList<EntityTagHeaderValue> tags, string tag) => tags.Any(one => one.Tag == "*" || Unquote(one) == tag);

    private static IList<EntityTagHeaderValue>? Parse(Route route, string name, StringValues values)
    {
        // Treat an empty If-None-Match on a read as absent: a polling script sends one before it has its first ETag.
        if (values.Count == 0 || (route.IsRead && name == HeaderNames.IfNoneMatch && values == ""))
            return null;
        if (!route.Parameters.Any(parameter => parameter.Name == name))
            throw KvRequest.Invalid($"{route.Verb} {route.Path} does not support {name}");
        return EntityTagHeaderValue.TryParseStrictList(values, out IList<EntityTagHeaderValue>? tags)
            ? tags
            : throw KvRequest.Invalid($"{name} must be * or an ETag from an earlier response, including its double quotes");
    }
}
